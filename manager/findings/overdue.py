"""Reports recurring duties that are overdue, with their last success and the cause. Each is reported once.

Nodes and the leader store the duties that keep failing or make no progress (common/aio/duties.py). Backups are also overdue after
two intervals without a success, whatever the reason.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from datetime import datetime, timedelta

from common.model import EPOCH, SECOND, Cluster, Node, Service, Task, VolumePlacement, VolumeState
from common.model.duty import Duty, OverdueDuty
from common.model.volume_placement import BACKUP_ERROR_PREFIX
from common.protocol.checkup import WARNING
from manager.findings.finding import Finding, Kind
from manager.recovery.backup.schedule import describe_cluster_backup_problem
from manager.state.backups.rehearsal import is_rehearsal
from manager.state.lookup import node_name, stack_name_of
from manager.state.volumes.volumes import last_backup_time
from manager.store.base import StoreView

# These have a deadline, so a finding of the volume or the cluster reports them, whether they fail or hang.
_REPORTED_BY_DEADLINE = {duty.value.name for duty in (Duty.VOLUME_BACKUP, Duty.CLUSTER_BACKUP, Duty.VOLUME_SYNC)}
# These store each failure on their object, which has a finding for it. Only an attempt that does not end is reported here.
_REPORTED_ON_FAILURE = {
    duty.value.name
    for duty in (
        Duty.BACKUP_RETENTION,
        Duty.GIT_POLL,
        Duty.WEB_CERTIFICATE,
        Duty.REGISTRY_CREDENTIALS,
        Duty.NOTIFICATION,
        Duty.DISK_RECLAIM,
    )
}


def overdue_findings(view: StoreView, node: Node) -> Iterator[Finding]:
    for overdue in _list_overdue(node):
        has_own_finding = overdue.duty in _REPORTED_ON_FAILURE and not overdue.is_stuck
        if not has_own_finding and overdue.duty not in _REPORTED_BY_DEADLINE:
            yield _build_finding(view, node, overdue)


def service_overdue_findings(view: StoreView, service_ids: Collection[str]) -> Iterator[Finding]:
    """Yield those of all nodes' `overdue_findings` that concern these services."""
    for node in view.find(Node, "overdue", "true"):
        for overdue in _list_overdue(node):
            service = _find_service(view, overdue)
            if service and service.id in service_ids:
                yield _build_finding(view, node, overdue)


def _list_overdue(node: Node) -> list[OverdueDuty]:
    if node.status.state == "down":
        return []  # its reports are outdated
    is_leader = node.manager_status is not None and node.manager_status.leader
    return [*node.description.overdue_duties, *(node.overdue_leader_duties if is_leader else ())]


def _find_service(view: StoreView, overdue: OverdueDuty) -> Service | None:
    if overdue.duty == Duty.SCHEDULE.value.name:
        return view.get(Service, overdue.subject)
    if overdue.duty == Duty.HEALTH_PROBE.value.name and (task := view.get(Task, overdue.subject)):
        return view.get(Service, task.service_id)
    return None


def _build_finding(view: StoreView, node: Node, overdue: OverdueDuty) -> Finding:
    name = node_name(node)
    last_success = format_last_success(overdue.last_success_at, "not recorded")
    if overdue.duty == Duty.REPOSITORY_SYNC.value.name:
        target = overdue.subject
        text = f"failed to sync backup target {target} between its nodes or to remove expired backups: {overdue.cause}"
        remedy = f"make sure that its nodes are running and have free space, or run `shoal volume check {target}`"
        return Finding(Kind.PROBED_BACKUPS, WARNING, name, text + last_success, remedy)

    service = _find_service(view, overdue)
    subject = f"service {service.spec.name}" if service else overdue.subject
    work = f"{overdue.duty} of {subject}" if subject else overdue.duty
    text = f"the {work} is overdue on this node: {overdue.cause}{last_success}"
    remedy = "it is retried automatically; `journalctl -u shoald` on that node has the details"
    stack = stack_name_of(service) if service else ""
    return Finding(Kind.OVERDUE_DUTY, WARNING, name, text, remedy, stack, alert_subject=f"{name}: {work}")


def format_last_success(at: datetime, unknown: str = "never") -> str:
    """Return the suffix of a finding's text."""
    time = unknown if at == EPOCH else f"{at:%Y-%m-%d %H:%M} UTC"
    return f" (last success: {time})"


def describe_last_git_poll(view: StoreView, stack_id: str) -> str:
    """Return the suffix for a failing poll, or "" until the leader has stored its last success."""
    for node in view.find(Node, "overdue", "true"):
        for overdue in _list_overdue(node):
            if (overdue.duty, overdue.subject) == (Duty.GIT_POLL.value.name, stack_id):
                return format_last_success(overdue.last_success_at, "not recorded")
    return ""


def _find_volume_duty(view: StoreView, placement: VolumePlacement, duty: Duty) -> OverdueDuty | None:
    primary = view.get(Node, placement.primary)
    for overdue in _list_overdue(primary) if primary else ():
        if (overdue.duty, overdue.subject) == (duty.value.name, placement.spec.name):
            return overdue
    return None


def find_stall_cause(view: StoreView, placement: VolumePlacement, duty: Duty) -> str:
    """Return why the primary's current attempt of a volume's duty makes no progress, or "" if it does."""
    overdue = _find_volume_duty(view, placement, duty)
    return overdue.cause if overdue and overdue.is_stuck else ""


def _find_backup_error(view: StoreView, placement: VolumePlacement, state: VolumeState) -> str:
    """Return the last backup's error. The state holds only one error, and that of a sync takes precedence."""
    if state.error.startswith(BACKUP_ERROR_PREFIX):
        return state.error
    overdue = _find_volume_duty(view, placement, Duty.VOLUME_BACKUP)
    return BACKUP_ERROR_PREFIX + overdue.cause if overdue and not overdue.is_stuck else ""


def volume_backup_findings(view: StoreView, placement: VolumePlacement) -> Iterator[Finding]:
    """Report a backup that failed or is overdue. A running one is overdue only if it has taken an interval and makes no progress.

    A hook shows no progress, so a first backup, or one after a long shutdown, would otherwise be reported while it is healthy.
    """
    schedule = placement.spec.backup
    if schedule is None or not schedule.every or placement.pending_removal or is_rehearsal(view):
        return
    state = placement.states.get(placement.primary, VolumeState())
    backed_up_at = last_backup_time(placement)
    age = view.now - (placement.created_at if backed_up_at == EPOCH else backed_up_at)
    stall_cause = find_stall_cause(view, placement, Duty.VOLUME_BACKUP)
    interval = timedelta(seconds=schedule.every / SECOND)
    is_running = state.backup_started_at != EPOCH
    is_stalled = bool(stall_cause) and view.now - state.backup_started_at > interval
    is_overdue = age > 2 * interval and (is_stalled or not is_running)
    error = _find_backup_error(view, placement, state)
    if not (is_overdue or error):
        return

    name = placement.spec.name
    cause = error or state.error or "the scheduled backup is overdue"
    if stall_cause:
        cause += f", and {stall_cause}"
    if state.backup_waits_for:
        cause += f", and it waits for the backup of volume {state.backup_waits_for}"
    text = f"volume {name} has no current backup: {cause}{format_last_success(backed_up_at)}"
    remedy = f"check `shoal volume target ls`, then run `shoal volume backup {name}`"
    if state.backup_waits_for:
        remedy = "wait for that backup, or free enough space on the node for staging copies of both volumes"
    primary = view.get(Node, placement.primary)
    alert_subject = node_name(primary) if primary else ""  # stored alerts have this subject
    yield Finding(Kind.VOLUME_BACKUP, WARNING, name, text, remedy, alert_subject=alert_subject)


def cluster_backup_findings(view: StoreView) -> Iterator[Finding]:
    for cluster in view.all(Cluster):
        if problem := describe_cluster_backup_problem(cluster, view.now):
            hint = "fix the cause, then run `shoal cluster backup-schedule run`"
            yield Finding(Kind.CLUSTER_BACKUP, WARNING, "", problem, hint)
