"""What becomes of services that users with the role deploy make, and of what these left in them when an admin changes them."""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from common import caller
from common.caller import DEPLOY, Caller
from common.compose.names import STACK_LABEL
from common.ids import object_id
from common.model import Network, NetworkSpec, ServiceSpec
from common.model.service import NetworkAttachmentConfig
from manager.api.docker_clients import restore_extension_fields
from manager.stacks.overlay_view import OverlayView
from manager.store.base import Change, Put, View
from manager.validation.confinement import confinement_violation


class SpecWithNetwork(NamedTuple):
    """`view` has the network already that `changes` make."""

    view: View
    spec: ServiceSpec
    changes: list[Change]


def with_default_network(view: View, spec: ServiceSpec, before: ServiceSpec | None = None) -> SpecWithNetwork:
    """Tasks without a network are on their node's bridge, beside the containers of everybody there. Those of a user of stacks get their
    stack's own instead, unless an admin put them there."""
    asker, stack = caller.current(), spec.labels.get(STACK_LABEL, "")
    named = spec.task_template.networks or spec.networks
    as_before = before is not None and not before.task_template.networks
    if asker.role != DEPLOY or named or as_before or stack not in asker.stacks:
        return SpecWithNetwork(view, spec, [])
    name = f"{stack}_default"
    found = next(iter(view.find(Network, "name", name.lower())), None)
    network = found or Network(
        id=object_id(), spec=NetworkSpec(name=name, driver="overlay", scope="swarm", labels={STACK_LABEL: stack})
    )
    ahead = OverlayView(view)
    ahead.put(network)
    attachment = NetworkAttachmentConfig(target=network.id)
    spec = replace(spec, task_template=replace(spec.task_template, networks=[attachment]))
    return SpecWithNetwork(ahead, spec, [] if found else [Put(network)])


def merge_client_spec(view: View, before: ServiceSpec, given: ServiceSpec, agent: str) -> ServiceSpec:
    """`given` with what Docker's clients leave out. What a user of stacks set of it does not stay with more rights than he could give:
    whoever gives them does not see it."""
    found = restore_extension_fields(before, given, agent)
    stack = before.labels.get(STACK_LABEL, "")
    hidden = found != given and before.confined and caller.current().role != DEPLOY
    return (
        given
        if hidden and confinement_violation(view, found.task_template, Caller(role=DEPLOY, stacks=(stack,)))
        else found
    )
