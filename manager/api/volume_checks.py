"""Doctor checks for service volumes, based on the cluster state."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from common.model import Service, VolumePlacement
from common.protocol.checkup import WARNING, DoctorFinding
from manager.scheduling.scheduler.replicas import has_current_replica, replica_shortage_reason
from manager.state.lookup import node_name
from manager.state.volumes import find_stranded_volumes
from manager.store.base import StoreView

INITIAL_REPLICATION_GRACE = timedelta(minutes=15)  # time a new volume has to create its replicas
MAX_REPLICA_AGE = timedelta(minutes=30)  # replicas older than this are stale


def check_replicas(view: StoreView) -> Iterator[DoctorFinding]:
    """Report volumes whose replicas are too few or stale."""
    for placement in view.all(VolumePlacement):
        if (
            placement.spec.copies
            and not placement.pending_removal
            and placement.created_at + INITIAL_REPLICATION_GRACE < view.now
            and (text := _describe_shortfall(view, placement))
        ):
            error = next((state.error for state in placement.states.values() if state.error), "")
            if shortage := replica_shortage_reason(view, placement):
                error, hint = shortage, "bring nodes back online, free up disk space or add nodes"
            else:
                hint = "`shoal volume ls --cluster`"
            text = f"volume {placement.spec.name} has {text}{f': {error}' if error else ''}"
            yield DoctorFinding(level=WARNING, topic="volumes", text=text, next=hint)


def _describe_shortfall(view: StoreView, placement: VolumePlacement) -> str:
    snapshot_times = [placement.states[id].taken_at for id in placement.replicas if has_current_replica(placement, id)]
    if len(snapshot_times) < placement.spec.copies:
        return f"{len(snapshot_times) or 'none'} of {placement.spec.copies} replicas"
    age = view.now - max(snapshot_times)
    return f"no replica newer than {int(age.total_seconds() // 60)} minutes" if age > MAX_REPLICA_AGE else ""


def check_stranded_volumes(view: StoreView) -> Iterator[DoctorFinding]:
    """Report tasks of Docker-style services that moved to another node without their volume data."""
    for service in view.all(Service):
        for task, name, node in find_stranded_volumes(view, service):
            text = f"{service.spec.name}.{task.slot} is running without its data: volume {name} is still on node {node_name(node)}"
            hint = (
                f"move it back with `docker service update --constraint-add node.id=={node.id} "
                f"{service.spec.name}`; to keep tasks with their data, run `shoal swarm update --volumes pinned`"
            )
            yield DoctorFinding(level=WARNING, topic="volumes", text=text, next=hint)
