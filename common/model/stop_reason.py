"""Lists every reason for which Shoal stops a task. docs/reference/task-stops.md has a row for each.

Reasons are sent and stored as plain strings, because a later release can have more of them.
"""

from __future__ import annotations

from enum import StrEnum


class StopReason(StrEnum):
    # A user requested the stop.
    UPDATE = "update"
    ROLLBACK = "rollback"
    SCALE_DOWN = "scale_down"
    SERVICE_STOPPED = "service_stopped"
    SERVICE_REMOVED = "service_removed"
    CLUSTER_ERASED = "cluster_erased"
    NETWORK_REPLACED = "network_replaced"
    REPINNED = "repinned"
    NODE_DRAINED = "node_drained"
    NODE_REMOVED = "node_removed"
    NODE_SHUTDOWN = "node_shutdown"
    CONTAINER_STOPPED = "container_stopped"

    # A manager decided it.
    NODE_DOWN = "node_down"
    NODE_RETURNED = "node_returned"
    ORPHANED = "orphaned"
    CONSTRAINT_VIOLATED = "constraint_violated"
    REBALANCED = "rebalanced"
    REBALANCE_ABORTED = "rebalance_aborted"
    SOCKET_GROUP_MOVED = "socket_group_moved"
    SIDECAR_GROUP_MOVED = "sidecar_group_moved"
    VOLUME_MOVE = "volume_move"
    VOLUME_FAILOVER = "volume_failover"
    JOB_RUN_ENDED = "job_run_ended"
    SUPERSEDED = "superseded"

    # The task's worker decided it.
    UNHEALTHY = "unhealthy"
    PORT_TIMEOUT = "port_timeout"
    POST_START_FAILED = "post_start_failed"
    FENCED = "fenced"
    VOLUME_NOT_LOCAL = "volume_not_local"
    NAMESPACE_LOST = "namespace_lost"
    MONITOR_LOST = "monitor_lost"
    CLIENT_DISCONNECTED = "client_disconnected"
    REJECTED = "rejected"
    START_FAILED = "start_failed"

    EXITED = "exited"  # Shoal did not stop it
    UNKNOWN = "unknown"  # a worker of an earlier release stopped it


# `status` reports these. No command caused them, and they do not count as restarts after a failure.
INTERRUPTIONS = frozenset(
    (
        StopReason.NODE_DOWN,
        StopReason.ORPHANED,
        StopReason.CONSTRAINT_VIOLATED,
        StopReason.SOCKET_GROUP_MOVED,
        StopReason.VOLUME_FAILOVER,
        StopReason.FENCED,
        StopReason.VOLUME_NOT_LOCAL,
    )
)

_DESCRIPTIONS: dict[str, str] = {
    StopReason.UPDATE: "an update replaced it",
    StopReason.ROLLBACK: "a rollback replaced it",
    StopReason.SCALE_DOWN: "its service was scaled down",
    StopReason.SERVICE_STOPPED: "its service was stopped",
    StopReason.SERVICE_REMOVED: "its service was removed",
    StopReason.CLUSTER_ERASED: "the cluster was erased",
    StopReason.NETWORK_REPLACED: "a deploy recreated its network",
    StopReason.REPINNED: "its service was pinned to another node",
    StopReason.NODE_DRAINED: "the node was drained",
    StopReason.NODE_REMOVED: "the node was removed",
    StopReason.NODE_SHUTDOWN: "the node was shut down",
    StopReason.CONTAINER_STOPPED: "a user stopped its container",
    StopReason.NODE_DOWN: "the node was down",
    StopReason.NODE_RETURNED: "the node of the task that it was to replace has returned",
    StopReason.ORPHANED: "the node was down for a day",
    StopReason.CONSTRAINT_VIOLATED: "the node no longer satisfied the placement constraints",
    StopReason.REBALANCED: "rebalancing moved it to another node",
    StopReason.REBALANCE_ABORTED: "rebalancing gave up on this replacement",
    StopReason.SOCKET_GROUP_MOVED: "the stack runs on the node whose Docker socket it mounts",
    StopReason.SIDECAR_GROUP_MOVED: "the services with which it shares a namespace run on another node",
    StopReason.VOLUME_MOVE: "its volume moved to another node",
    StopReason.VOLUME_FAILOVER: "a volume failed over",
    StopReason.JOB_RUN_ENDED: "its run was replaced or had ended",
    StopReason.SUPERSEDED: "it was replaced before it started",
    StopReason.UNHEALTHY: "its health check failed",
    StopReason.PORT_TIMEOUT: "its port did not open in time",
    StopReason.POST_START_FAILED: "a post_start hook failed",
    StopReason.FENCED: "the node was fenced after it lost contact with the managers",
    StopReason.VOLUME_NOT_LOCAL: "a volume's primary was another node",
    StopReason.NAMESPACE_LOST: "a namespace that it shared has ended",
    StopReason.MONITOR_LOST: "its container's monitor process died",
    StopReason.CLIENT_DISCONNECTED: "the client of the one-off command disconnected",
    StopReason.REJECTED: "the node could not prepare it",
    StopReason.START_FAILED: "its container could not start",
    StopReason.EXITED: "it ended on its own",
    StopReason.UNKNOWN: "a node of an earlier release stopped it",
}


def describe_stop_reason(reason: str) -> str:
    """Return a clause that can follow "stopped because". A reason of a later release is returned as it is."""
    return _DESCRIPTIONS.get(reason, reason)
