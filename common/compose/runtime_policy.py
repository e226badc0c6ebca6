"""Decides, for managers and workers alike, whether a service behaves as under Docker Compose or as under Swarm.

Only `runtime_policy` interprets the label that `shoal up` sets. Workers receive a service's labels with each task, so the result needs
no place in the assignments. manager/state/services/policy.py derives the rules for updates from it. On a development node, the manager
gives the label another value (manager/validation/node_policy.py).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from common.compose.names import COMPOSE_MODE_LABEL, READY_TIMEOUT_LABEL, RETAINS_DATA_LABEL

DEFAULT_READY_TIMEOUT = 300  # seconds
MAX_READY_TIMEOUT = 7 * 24 * 3600  # seconds
_DEVELOPMENT = "development"  # as the value of COMPOSE_MODE_LABEL


class RuntimePolicy(NamedTuple):
    guards_updates: bool = False  # updates start first if they can, spare slow tasks, and restore the stable version
    retains_data: bool = False  # tasks stay with their volumes and host paths, and inherit anonymous volumes
    keeps_unhealthy_tasks: bool = False
    restarts_as_container: bool = False  # quickly, not by default, and again at the next deploy
    has_project_names: bool = False  # Compose's container names and labels, and a .localhost route
    runs_unmodified_files: bool = False  # braces are literal, and Docker's socket stands for Shoal's
    is_deployed_with_project: bool = False  # one request declares all services, and its client waits for them
    keeps_pulled_tags: bool = False  # without a pull policy, a new task does not check whether its tag has moved
    keeps_direct_changes: bool = False  # deploys and rollbacks keep the scaling and routes that no file declares
    replaces_despite_failure: bool = False  # without an update_config, new tasks replace the old ones for good
    stops_on_interrupt: bool = False  # Ctrl-C in an attached `up`
    follows_restart_policy_at_boot: bool = False
    keeps_orphans: bool = False  # a deploy keeps the service if the compose file no longer has it
    releases_ports_when_stopped: bool = False
    requires_migrations: bool = False  # even for a version that has worked before, or is still running
    skips_draining: bool = False  # a task stops without waiting for its clients, unless a replacement has started first
    honors_manual_stops: bool = False  # a container that a user has stopped is not replaced
    honors_manual_kills: bool = False  # nor one that a user has killed
    recreates_to_renew_volumes: bool = False  # `up -V` also applies to unchanged and stopped services
    assumes_single_node: bool = (
        False  # it can refer to the node's networks and containers (common/specs/single_node.py)
    )


SWARM_POLICY = RuntimePolicy()
RETAINING_SWARM_POLICY = RuntimePolicy(retains_data=True)  # see manager/validation/data_retention.py
COMPOSE_POLICY = RuntimePolicy(
    guards_updates=True,
    retains_data=True,
    keeps_unhealthy_tasks=True,
    restarts_as_container=True,
    has_project_names=True,
    runs_unmodified_files=True,
    is_deployed_with_project=True,
    keeps_pulled_tags=True,
    keeps_direct_changes=True,
    honors_manual_stops=True,
)
DEVELOPMENT_POLICY = COMPOSE_POLICY._replace(
    keeps_direct_changes=False,
    replaces_despite_failure=True,
    stops_on_interrupt=True,
    follows_restart_policy_at_boot=True,
    keeps_orphans=True,
    releases_ports_when_stopped=True,
    requires_migrations=True,
    skips_draining=True,
    honors_manual_kills=True,
    recreates_to_renew_volumes=True,
    assumes_single_node=True,
)


def runtime_policy(service_labels: Mapping[str, str] | None) -> RuntimePolicy:
    labels = service_labels or {}
    if COMPOSE_MODE_LABEL in labels:
        return DEVELOPMENT_POLICY if labels[COMPOSE_MODE_LABEL] == _DEVELOPMENT else COMPOSE_POLICY
    return RETAINING_SWARM_POLICY if RETAINS_DATA_LABEL in labels else SWARM_POLICY


def labels_for_node(service_labels: dict[str, str], *, is_development: bool) -> dict[str, str]:
    """Return the labels with which a `shoal up` service gets the policy for that kind of node. Other services are not affected."""
    policy = runtime_policy(service_labels)
    if is_development and policy is COMPOSE_POLICY:
        return {**service_labels, COMPOSE_MODE_LABEL: _DEVELOPMENT}
    if not is_development and policy is DEVELOPMENT_POLICY:
        return {**service_labels, COMPOSE_MODE_LABEL: "true"}
    return service_labels


def ready_timeout(service_labels: Mapping[str, str] | None) -> int:
    """Return the seconds that a new task has to become ready."""
    return parse_ready_timeout((service_labels or {}).get(READY_TIMEOUT_LABEL, "")) or DEFAULT_READY_TIMEOUT


def parse_ready_timeout(text: str) -> int | None:
    """Return the seconds in the label's value, or None if it is invalid."""
    is_number = text.isdecimal() and len(text) <= len(str(MAX_READY_TIMEOUT))
    return int(text) if is_number and 0 < int(text) <= MAX_READY_TIMEOUT else None
