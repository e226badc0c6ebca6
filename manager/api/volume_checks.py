"""Doctor checks for service volumes, based on the cluster state."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from common.clock import is_in_future
from common.model import BackupTarget, Service, VolumePlacement
from common.protocol.checkup import ERROR, WARNING, DoctorFinding
from manager.scheduling.scheduler.replicas import has_current_replica, replica_shortage_reason, replication_lag
from manager.scheduling.scheduler.volume_topology import ADD_MANAGERS_HINT, find_sole_manager
from manager.state.backup_repositories import find_repository_hosts
from manager.state.lookup import node_name, summarize_names
from manager.state.pin_findings import data_location_findings
from manager.state.replication_speed import slow_sync_findings
from manager.state.volume_losses import describe_volume_loss, suggest_loss_remedy
from manager.state.volumes import (
    find_stranded_volumes,
    find_volume_conflict,
    mounted_volume_names,
    services_pinned_to_volume,
)
from manager.store.base import StoreView

INITIAL_REPLICATION_GRACE = timedelta(minutes=15)  # time a new volume has to create its replicas
MAX_REPLICATION_LAG = timedelta(minutes=3)  # same threshold as packaging/monitoring
MAX_DUMP_LAG = timedelta(minutes=30)  # for volumes with a pre-copy hook, which are synced less often


def check_losses(view: StoreView) -> Iterator[DoctorFinding]:
    """Report the data losses that no user has acknowledged."""
    for placement in view.find(VolumePlacement, "lost", "true"):
        yield from loss_findings(view, placement)


def loss_findings(view: StoreView, placement: VolumePlacement) -> Iterator[DoctorFinding]:
    """Yield a finding for each loss of the volume, newest first."""
    for loss in reversed(placement.losses):
        text, hint = describe_volume_loss(view, placement, loss), suggest_loss_remedy(view, placement, loss)
        yield DoctorFinding(level=ERROR, topic="volumes", text=text, next=hint)


def check_backup_hosts(view: StoreView) -> Iterator[DoctorFinding]:
    """Report the `nodes:` targets with removed nodes that could not be replaced."""
    for target in view.all(BackupTarget):
        name = target.spec.name
        count = len(find_repository_hosts(view, target.spec))
        if count < len(target.spec.node_ids):
            yield DoctorFinding(
                level=WARNING,
                topic="backups",
                text=f"backup target {name} has {count} of its {len(target.spec.node_ids)} nodes left in the cluster",
                next=f"choose its nodes with `shoal volume target update {name} --repository nodes:NODE,NODE`",
            )


def check_conflicts(view: StoreView) -> Iterator[DoctorFinding]:
    """Report the pinned volumes for which it is unclear which node has the current data."""
    names = {name for service in view.all(Service) for name in mounted_volume_names(view, service)}
    for name in sorted(names):
        if any(services_pinned_to_volume(view, name)) and (conflict := find_volume_conflict(view, name)):
            yield DoctorFinding(level=ERROR, topic="volumes", text=conflict, next="`shoal volume ls --cluster`")


def check_replicas(view: StoreView) -> Iterator[DoctorFinding]:
    """Report volumes whose replicas are too few or stale."""
    for placement in view.all(VolumePlacement):
        yield from replica_findings(view, placement)
        yield from slow_sync_findings(view, placement)


def replica_findings(view: StoreView, placement: VolumePlacement) -> Iterator[DoctorFinding]:
    if not placement.spec.copies or placement.pending_removal or not (text := _describe_shortfall(view, placement)):
        return
    error = next((state.error for state in placement.states.values() if state.error), "")
    if shortage := replica_shortage_reason(view, placement):
        error, hint = shortage, "bring nodes back online, free up disk space, add nodes or relax placement constraints"
    else:
        hint = "`shoal volume ls --cluster`"
    text = f"volume {placement.spec.name} has {text}{f': {error}' if error else ''}"
    yield DoctorFinding(level=WARNING, topic="volumes", text=text, next=hint)


def _describe_shortfall(view: StoreView, placement: VolumePlacement) -> str:
    current, copies = sum(has_current_replica(placement, id) for id in placement.replicas), placement.spec.copies
    is_in_initial_sync = (
        len(placement.replicas) >= copies and view.now < placement.created_at + INITIAL_REPLICATION_GRACE
    )
    if current < copies and not is_in_initial_sync:
        return f"{current or 'none'} of {copies} replicas"
    if any(is_in_future(state.taken_at, view.now) for state in placement.states.values()):
        return "a replica whose time lies in the future, so its lag is unknown (check the primary's clock)"
    lag = replication_lag(view, placement)
    allowed_lag = MAX_DUMP_LAG if placement.spec.pre_copy else MAX_REPLICATION_LAG
    if lag is None or lag <= allowed_lag + timedelta(seconds=placement.spec.every // 10**9):
        return ""
    return (
        f"no replica newer than {lag // timedelta(minutes=1)} minutes, so a failover would lose the writes since then"
    )


def check_sole_manager(view: StoreView) -> Iterator[DoctorFinding]:
    """Report replicated volumes that are unavailable while the only manager is down, although another node has their data."""
    manager = find_sole_manager(view)
    placements = view.find(VolumePlacement, "node", manager.id) if manager else ()
    fenced = (placement for placement in placements if not placement.spec.has_manual_failover)
    names = sorted(placement.spec.name for placement in fenced if placement.spec.copies and placement.replicas)
    if manager and names:
        text = (
            f"the only manager holds data of replicated volume {summarize_names(names)}: while it is down, no failover is "
            "possible, and tasks that write to that data are stopped on other nodes too"
        )
        yield DoctorFinding(level=WARNING, topic="volumes", text=text, next=ADD_MANAGERS_HINT, node=node_name(manager))


def check_data_locations(view: StoreView) -> Iterator[DoctorFinding]:
    for service in view.all(Service):
        yield from data_location_findings(view, service)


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
