"""Finds the problems of one volume: data losses, conflicts, replicas and backups."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from common.clock import is_in_future
from common.model import Service, VolumePlacement, VolumeState
from common.model.duty import Duty
from common.protocol.checkup import ERROR, WARNING
from manager.findings.finding import Finding, Kind
from manager.findings.overdue import find_stall_cause, volume_backup_findings
from manager.scheduling.scheduler.replicas import replica_shortage_reason, replication_lag
from manager.state.lookup import stack_name_of
from manager.state.volumes.replica_lag import count_healthy_replicas, explain_outdated_replica, find_lag_report
from manager.state.volumes.replication_speed import separate_sync_findings, slow_sync_findings
from manager.state.volumes.volume_lineage import list_current_replicas
from manager.state.volumes.volume_losses import describe_volume_loss, suggest_loss_remedy
from manager.state.volumes.volumes import (
    describe_promise_end,
    find_volume_conflict,
    mounted_volume_names,
    services_pinned_to_volume,
)
from manager.store.base import StoreView
from manager.validation.node_policy import is_development_cluster

INITIAL_REPLICATION_GRACE = timedelta(minutes=15)  # time a new volume has to create its replicas


def volume_findings(view: StoreView, placement: VolumePlacement) -> Iterator[Finding]:
    name = placement.spec.name
    findings = [
        *loss_findings(view, placement),
        *outdated_replica_findings(view, placement),
        *promotion_findings(view, placement),
        *replica_findings(view, placement),
        *volume_backup_findings(view, placement),
    ]
    findings += (
        Finding.from_doctor_finding(Kind.SLOW_SYNC, name, each) for each in slow_sync_findings(view, placement)
    )
    findings += (
        Finding.from_doctor_finding(Kind.SEPARATE_SYNCS, name, each) for each in separate_sync_findings(view, placement)
    )
    for finding in findings:
        stacks = (stack_name_of(service) for service, _ in services_pinned_to_volume(view, name))
        yield finding._replace(stack=next(stacks, ""))


def conflict_findings(view: StoreView, service: Service) -> Iterator[Finding]:
    """Report the service's pinned volumes for which it is unclear which node has the current data. They may lack a placement."""
    for name in sorted(mounted_volume_names(view, service)):
        if any(services_pinned_to_volume(view, name)) and (conflict := find_volume_conflict(view, name)):
            yield Finding(Kind.VOLUME_CONFLICT, ERROR, name, conflict, "`shoal volume ls --cluster`")


def loss_findings(view: StoreView, placement: VolumePlacement) -> Iterator[Finding]:
    """Yield a finding for each loss of the volume, newest first."""
    for loss in reversed(placement.losses):
        text, hint = describe_volume_loss(view, placement, loss), suggest_loss_remedy(view, placement, loss)
        yield Finding(Kind.DATA_LOSS, ERROR, placement.spec.name, text, hint)


def outdated_replica_findings(view: StoreView, placement: VolumePlacement) -> Iterator[Finding]:
    """Report a failover that waits for a user, because it would lose too many writes."""
    name = placement.spec.name
    wait = placement.failover_wait
    if wait is not None and name in wait.outdated_replicas:
        cause, remedy = explain_outdated_replica(view, placement, wait.outdated_replicas[name])
        yield Finding(Kind.OUTDATED_REPLICA, ERROR, name, f"no failover, because {cause}", f"to keep them, {remedy}")


def promotion_findings(view: StoreView, placement: VolumePlacement) -> Iterator[Finding]:
    """Report a new primary that may not use its replica yet, as after `volume choose`."""
    if placement.states.get(placement.primary, VolumeState()).promise_seconds:
        name = placement.spec.name
        text = f"volume {name} becomes available {describe_promise_end(view, placement, placement.primary)}"
        hint = "wait, or start the former primary, which ends the promise"
        yield Finding(Kind.REPLICAS, WARNING, name, text, hint)


def replica_findings(view: StoreView, placement: VolumePlacement) -> Iterator[Finding]:
    if is_development_cluster(view):  # it gets a notice instead
        return
    if not placement.spec.copies or placement.pending_removal or not (text := _describe_shortfall(view, placement)):
        return
    error = next((state.error for state in placement.states.values() if state.error), "")
    error = error or find_stall_cause(view, placement, Duty.VOLUME_SYNC)
    if shortage := replica_shortage_reason(view, placement):
        error, hint = shortage, "bring nodes back online, free up disk space, add nodes or relax placement constraints"
    else:
        hint = "`shoal volume ls --cluster`"
    text = f"volume {placement.spec.name} has {text}{f': {error}' if error else ''}"
    yield Finding(Kind.REPLICAS, WARNING, placement.spec.name, text, hint)


def _describe_shortfall(view: StoreView, placement: VolumePlacement) -> str:
    current, copies = len(list_current_replicas(placement)), placement.spec.copies
    is_in_initial_sync = (
        len(placement.replicas) >= copies and view.now < placement.created_at + INITIAL_REPLICATION_GRACE
    )
    if current < copies and not is_in_initial_sync:
        return f"{current or 'none'} of {copies} replicas"
    if any(is_in_future(state.taken_at, view.now) for state in placement.states.values()):
        return "a replica whose time lies in the future, so its lag is unknown (check the primary's clock)"
    lag = replication_lag(view, placement)
    if lag is not None and lag > placement.spec.max_lag:
        minutes = lag // timedelta(minutes=1)
        return f"no replica newer than {minutes} minutes, so a failover would lose the writes since then"

    is_failing = any(find_lag_report(placement, id).is_failing for id in placement.replicas)
    healthy = count_healthy_replicas(placement)
    if is_failing and healthy < copies:
        return f"{healthy or 'none'} of {copies} replicas in sync"
    return ""
