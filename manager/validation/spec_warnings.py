"""Warns about settings that admission accepts but that will not have the effect that the user expects."""

from __future__ import annotations

from collections.abc import Iterator

from common.compose.names import STACK_LABEL
from common.compose.runtime_policy import runtime_policy
from common.model import ServiceSpec
from manager.scheduling.scheduler.placement import spread_preference_warnings
from manager.scheduling.scheduler.volume_topology import replication_warnings
from manager.state.volumes.colocation import Link, find_group, find_socket_watchers, has_constraints
from manager.state.volumes.docker_volumes import describe_docker_volume_nodes, list_uncopied_volumes
from manager.state.volumes.group_locations import find_data_nodes
from manager.state.volumes.slot_pins import has_pinned_ports
from manager.state.volumes.volumes import describe_nodes, shared_volume_warnings
from manager.store.base import StoreView
from manager.validation.ignored_settings import ignored_setting_warnings
from manager.validation.traefik import traefik_label_warnings


def spec_warnings(view: StoreView, spec: ServiceSpec) -> Iterator[str]:
    """Yield the warnings for an admitted spec. Creates, updates, rollbacks, deploys and their plans all report them."""
    yield from spread_preference_warnings(spec.task_template)
    yield from ignored_setting_warnings(view, spec)
    yield from _restart_policy_warnings(spec)
    yield from _update_order_warnings(spec)
    yield from replication_warnings(view, spec)
    yield from shared_volume_warnings(view, spec)
    yield from traefik_label_warnings(view, spec)
    yield from _docker_socket_warnings(view, spec)
    yield from _docker_volume_warnings(view, spec)


def _docker_volume_warnings(view: StoreView, spec: ServiceSpec) -> Iterator[str]:
    for name in list_uncopied_volumes(view, spec):
        yield (
            f"WARNING: volume {name} starts empty, although Docker has a volume of that name on "
            f"{describe_docker_volume_nodes(view, name)}. To use Docker's data, follow docs/guides/from-docker.md"
        )


def _docker_socket_warnings(view: StoreView, spec: ServiceSpec) -> Iterator[str]:
    """Warn if the service mounts Docker's socket, but data on several nodes keeps its stack from sharing a node."""
    watchers = find_socket_watchers(view, spec.labels.get(STACK_LABEL, ""))
    if not watchers or watchers[0].spec.name != spec.name:
        return
    group = find_group(view, watchers[0], [Link.SOCKET])
    node_ids = find_data_nodes(view, (service for service in group.services if not has_constraints(service)))
    if len(node_ids) > 1:
        yield (
            "the Docker socket lists only the containers of its own node, but the stack cannot run on one node, because "
            f"it has data on {describe_nodes(view, node_ids)}: bring the data together with `shoal volume move` or "
            "`shoal service repin`"
        )


def _update_order_warnings(spec: ServiceSpec) -> Iterator[str]:
    orders = [config.order for config in (spec.update_config, spec.rollback_config) if config]
    if "start-first" in orders and has_pinned_ports(spec):
        yield "using stop-first, because a task and its replacement need the same port on the same node"


def _restart_policy_warnings(spec: ServiceSpec) -> Iterator[str]:
    policy = spec.task_template.restart_policy
    defaults = ("", "any", "none") if runtime_policy(spec.labels).restarts_as_container else ("", "any")
    if spec.autoscale and policy and (policy.max_attempts or policy.condition not in defaults):
        yield "the restart condition and attempt limit have no effect: an autoscaled service replaces every task that exits"
