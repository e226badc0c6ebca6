"""Adjusts the service specs of users with the deploy role, when the owner submits a spec or an admin updates it."""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from common.auth import caller
from common.auth.caller import DEPLOY, Caller
from common.compose.names import STACK_LABEL
from common.ids import random_object_id
from common.model import Network, NetworkSpec, ServiceSpec
from common.model.service import NetworkAttachmentConfig
from manager.api.services.docker_clients import restore_extension_fields
from manager.state.overlay_view import UncommittedChangesView
from manager.state.previews.previews import find_group_of_stack
from manager.store.base import Change, PutObject, StoreView
from manager.validation.confinement import confinement_violation


class SpecWithNetwork(NamedTuple):
    """A spec and the `changes` that create its network. `view` already includes that network."""

    view: StoreView
    spec: ServiceSpec
    changes: list[Change]


def with_default_network(view: StoreView, spec: ServiceSpec, before: ServiceSpec | None = None) -> SpecWithNetwork:
    """Attach a deploy user's or a preview's service to its stack's default network if the spec names none.

    Otherwise its tasks would share the node's bridge with other users' containers. A service that an admin created without a
    network is left unchanged.
    """
    user, stack = caller.current_caller(), spec.labels.get(STACK_LABEL, "")
    networks = spec.task_template.networks or spec.networks
    had_no_network = before is not None and not before.task_template.networks
    is_confined = user.has_stack(stack) if user.role == DEPLOY else find_group_of_stack(view, stack) is not None
    container = spec.task_template.container_spec
    if not is_confined or networks or had_no_network or (container and container.network_mode):
        return SpecWithNetwork(view, spec, [])
    name = f"{stack}_default"
    existing = next(iter(view.find(Network, "name", name)), None)
    network = existing or Network(
        id=random_object_id(), spec=NetworkSpec(name=name, driver="overlay", scope="swarm", labels={STACK_LABEL: stack})
    )
    overlay = UncommittedChangesView(view)
    overlay.put(network)
    attachment = NetworkAttachmentConfig(target=network.id)
    spec = replace(spec, task_template=replace(spec.task_template, networks=[attachment]))
    return SpecWithNetwork(overlay, spec, [] if existing else [PutObject(network)])


def merge_client_spec(view: StoreView, before: ServiceSpec, spec: ServiceSpec, agent: str) -> ServiceSpec:
    """Return `spec` after restoring the extension fields that Docker clients drop.

    If an admin grants a deploy user's service privileges that the user lacks, the fields are not restored: the user set them, and the
    admin's client cannot show them.
    """
    merged = restore_extension_fields(before, spec, agent)
    stack = before.labels.get(STACK_LABEL, "")
    hidden = merged != spec and before.confined and caller.current_caller().role != DEPLOY
    if hidden and confinement_violation(view, before, merged.task_template, Caller(role=DEPLOY, stacks=(stack,))):
        return _with_network_mode_of(before, spec)
    return merged


def _with_network_mode_of(before: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """Keep a shared network, without which the service would bypass its VPN."""
    old = before.task_template.container_spec
    container = spec.task_template.container_spec
    if old is None or container is None:
        return spec
    container = replace(container, network_mode=old.network_mode)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))
