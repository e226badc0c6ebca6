"""Plans a stack's networks. Only a development node replaces one, because tasks on the old and new networks cannot connect."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from msgspec.structs import replace

from common.api.parse import convert_json_object
from common.compose.errors import ComposeError
from common.compose.names import STACK_LABEL
from common.model import Cluster, Network, NetworkSpec
from common.model.network import ENCRYPTED
from manager.scheduling.allocator.networks import VNI_OPTION
from manager.stacks.plans.object_plan import ObjectDeployPlan
from manager.stacks.plans.ownership import is_owned_by_other_stack
from manager.stacks.plans.plan import DeployPlanStep
from manager.stacks.plans.spec_diff import FieldChange, diff_structs
from manager.state.network_defaults import INHERITED, cluster_settings, with_network_defaults
from manager.state.overlay_view import UncommittedChangesView
from manager.store.base import DeleteObject, PutObject, StoreView
from manager.validation.confinement import check_stack_prefix
from manager.validation.network import check_network, check_subnets_usable
from manager.validation.node_policy import is_development_cluster


def plan_network(
    view: StoreView, key: str, request: dict[str, Any], id: str, keep: bool, compose_mode: bool
) -> ObjectDeployPlan:
    """Plan one network. `request` is the body of POST /networks/create, and `id` is used if the network is new.

    Raises ComposeError if another stack owns a network that is named after this one. An existing network with different settings is
    also an error, unless `keep` is set or a development node replaces it. Errors from `check_network` propagate.

    In `compose_mode`, a new network is attachable by default, as with Docker Compose. An existing one keeps its setting.
    """
    spec = replace(convert_json_object(request, NetworkSpec), scope="swarm")
    step = DeployPlanStep(kind="network", name=spec.name, key=f"networks.{key}", action="keep")
    check_stack_prefix(view, Network, spec.name)
    existing = next(iter(view.find(Network, "name", spec.name)), None)
    if compose_mode:
        spec = _with_compose_defaults(spec, request, existing)
    if existing is None:
        return ObjectDeployPlan(replace(step, action="create"), (_create_network(view, id, spec),))
    stack, owner = (labels.get(STACK_LABEL, "") for labels in (spec.labels, existing.spec.labels))
    if owner not in ("", stack) and spec.name.startswith(f"{stack}_"):
        raise ComposeError(
            f"networks.{key}", f"network {spec.name} belongs to stack {owner}: remove it or choose another name"
        )
    is_replaceable = compose_mode and not keep and owner == stack and is_development_cluster(view)
    if is_replaceable and (changed := _diff_settings(cluster_settings(view), existing.spec, spec)):
        return ObjectDeployPlan(
            replace(step, action="update", fields=changed), _replace_network(view, existing, id, spec)
        )

    desired = replace(existing.spec, labels=spec.labels)
    if not keep:
        _check_same_settings(cluster_settings(view), f"networks.{key}", existing.spec, spec)
        desired = _with_requested_encryption(desired, spec)
    if is_owned_by_other_stack(view, existing, stack):
        return ObjectDeployPlan(step)
    if desired == existing.spec and not existing.pending_delete:
        return ObjectDeployPlan(step)
    updated = replace(existing, spec=desired, pending_delete=False)
    fields = diff_structs(existing.spec, desired)
    return ObjectDeployPlan(replace(step, action="update", fields=fields), (PutObject(updated),))


def describe_outdated_networks(view: StoreView, requests: Iterable[dict[str, Any]]) -> Iterator[str]:
    """Yield a warning for each existing network whose settings differ from its request."""
    for request in requests:
        spec = convert_json_object(request, NetworkSpec)
        for existing in view.find(Network, "name", spec.name):
            spec = _with_compose_defaults(spec, request, existing)
            if changed := _diff_settings(cluster_settings(view), existing.spec, spec):
                yield (
                    f"network {spec.name} differs from your file ({_format_changes(changed)}), and is not updated: "
                    "run `shoal plan` to see how to apply that"
                )


def _with_compose_defaults(spec: NetworkSpec, request: dict[str, Any], existing: Network | None) -> NetworkSpec:
    """Unless the request sets `Attachable`, a new network is attachable, and an existing one keeps its setting."""
    if "Attachable" in request:
        return spec
    return replace(spec, attachable=existing is None or existing.spec.attachable)


def _create_network(view: StoreView, id: str, spec: NetworkSpec) -> PutObject:
    spec = with_network_defaults(cluster_settings(view), spec)
    check_network(view, spec)
    check_subnets_usable(view, spec)
    return PutObject(Network(id=id, spec=spec))


def _replace_network(view: StoreView, old: Network, id: str, spec: NetworkSpec) -> tuple[DeleteObject, PutObject]:
    """The new network can take the old one's subnet. manager/stacks/networks/replaced_networks.py takes care of its users."""
    remaining = UncommittedChangesView(view)
    remaining.delete(old)
    return DeleteObject(old), _create_network(remaining, id, spec)


def _check_same_settings(cluster: Cluster, path: str, existing: NetworkSpec, requested: NetworkSpec) -> None:
    if ENCRYPTED in requested.options and ENCRYPTED not in existing.options:
        raise ComposeError(
            path,
            f"network {existing.name} already exists without encryption: encrypt all networks with "
            "`shoal swarm update --data-path-encryption=on`, choose another name or remove the stack first",
        )
    if changed := _diff_settings(cluster, existing, requested):
        summary = _format_changes(changed)
        raise ComposeError(
            path,
            f"network {existing.name} already exists with different settings ({summary}) that cannot be changed in "
            "place: choose another name or remove the stack first",
        )


def _format_changes(changes: list[FieldChange]) -> str:
    return ", ".join(f"{field.name} {field.old or 'none'} → {field.new or 'none'}" for field in changes)


def _diff_settings(cluster: Cluster, existing: NetworkSpec, requested: NetworkSpec) -> list[FieldChange]:
    """Return the differences in the settings that the existing network did not inherit from the cluster."""
    if cluster.data_path_encryption or existing.options.get(ENCRYPTED) == INHERITED:
        requested = requested.with_encryption(existing.options.get(ENCRYPTED))
    if cluster.default_ipv6 and requested.enable_ipv6 is None:
        requested = replace(requested, enable_ipv6=existing.enable_ipv6)
    return diff_structs(_comparable_settings(existing), _comparable_settings(requested))


def _with_requested_encryption(existing: NetworkSpec, requested: NetworkSpec) -> NetworkSpec:
    """Record whether the file requests encryption, which decides if the network keeps it when the cluster's is turned off."""
    is_inherited = existing.options.get(ENCRYPTED) == INHERITED
    value = requested.options.get(ENCRYPTED, INHERITED)
    if ENCRYPTED not in existing.options or is_inherited == (value == INHERITED):
        return existing
    return existing.with_encryption(value)


def _comparable_settings(spec: NetworkSpec) -> NetworkSpec:
    """Return the settings that a compose file can specify, excluding labels."""
    options = {name: value for name, value in spec.options.items() if name != VNI_OPTION}
    if ENCRYPTED in options:
        options[ENCRYPTED] = "true"  # all values mean the same
    ipam = spec.ipam if spec.ipam and spec.ipam.config else None
    return NetworkSpec(
        name="",
        internal=spec.internal,
        attachable=spec.attachable,
        enable_ipv6=bool(spec.enable_ipv6),
        options=options,
        ipam=replace(ipam, options=None, driver="default") if ipam else None,
    )
