"""Builds the status message of a task: its error, its next retry, what it is waiting for, a port conflict or a data loss."""

from __future__ import annotations

from collections.abc import Callable

from common.model import Node, Service, Task, TaskState, Version, VolumePlacement
from common.model.finishing import Finishing
from common.reasons import PORT_WAITS
from manager.loops.tasks.restart_backoff import is_task_start_held, restart_due_at
from manager.state.images.image_waits import find_image_wait_status
from manager.state.services.disruption import describe_sibling_task_wait, find_disruption_blocker
from manager.state.services.health import describe_service_wait, previous_task_error
from manager.state.services.port_conflicts import describe_port_conflict
from manager.state.status.limit_reports import describe_kill_cause, describe_kill_count
from manager.state.tasks.killed_tasks import was_killed_by_update
from manager.state.tasks.slots import is_waiting_for_node
from manager.state.tasks.specs import task_spec
from manager.state.volumes.volume_losses import describe_volume_loss
from manager.state.volumes.volumes import find_volume_placement, local_volume_names
from manager.store.base import StoreView

_TIME_FORMAT = "%Y-%m-%d %H:%M UTC"


def start_wait_reason(view: StoreView, service_id: str, version: Version) -> str:
    """Return what tasks of this spec version are waiting for before they can start, or ""."""
    service = view.get(Service, service_id)
    return describe_service_wait(view, service) if service and version == service.spec_version else ""


def task_status_message(view: StoreView, task: Task, wait_reason: Callable[..., str] = start_wait_reason) -> str:
    """Return the error reported by the node, or else the most relevant message. Pass a cached `wait_reason` when handling many tasks."""
    if is_waiting_for_node(task):
        return task.node_wait_reason
    reason = wait_reason(view, task.service_id, task.spec_version) if is_task_start_held(task) else ""
    return (
        task.status.err
        or _retry_message(view, task)
        or reason
        or _port_wait_message(task)
        or _stop_wait_message(view, task)
        or _finishing_message(view, task)
        or _port_conflict_message(view, task)
        or _data_loss_message(view, task)
        or _limit_message(view, task)
    )


def _retry_message(view: StoreView, task: Task) -> str:
    """Describe the previous failure and the retry time of a task in restart backoff, or return ""."""
    service = view.get(Service, task.service_id) if is_task_start_held(task) and task.consecutive_restarts else None
    if service is None or (due_at := restart_due_at(view, service, task)) is None:
        return ""
    error = previous_task_error(view, task)
    return f"{error}; retrying at {due_at:%H:%M:%S} UTC" if error else ""


def _port_wait_message(task: Task) -> str:
    return task.status.message if task.status.reason in PORT_WAITS else ""


def _stop_wait_message(view: StoreView, task: Task) -> str:
    """Describe why an outdated task, or a task on a drained node, has not been stopped yet."""
    if task.image_wait and (status := find_image_wait_status(view, task)):
        return f"waiting for {status.text}"
    service = view.get(Service, task.service_id) if task.status.state is TaskState.RUNNING else None
    blocker = find_disruption_blocker(view, service, task) if service else None
    return describe_sibling_task_wait(view, service, blocker) if service and blocker else ""


def _finishing_message(view: StoreView, task: Task) -> str:
    if was_killed_by_update(view, task):
        if task.displaced:
            return "killed, because another task of its replica was finishing too"
        return "killed, because it did not exit within its stop_grace_period"
    if task.status.finishing and not task.status.state.terminal:
        return "finishing its requests" if task.status.finishing == Finishing.REQUESTS else "finishing its work"
    return ""


def _data_loss_message(view: StoreView, task: Task) -> str:
    """Describe the latest unacknowledged loss of each volume that the running task uses, or return ""."""
    if task.status.state is not TaskState.RUNNING or not view.size(VolumePlacement, "lost", "true"):
        return ""
    spec = task_spec(view, task)
    placements = (find_volume_placement(view, name) for name in (local_volume_names(task, spec) if spec else ()))
    return ". ".join(
        f"data loss: {describe_volume_loss(view, placement, placement.losses[-1])}"
        for placement in placements
        if placement and placement.losses and placement.primary == task.node_id
    )


def _limit_message(view: StoreView, task: Task) -> str:
    """Describe the kills for memory and the denied forks that a running task has survived, or return ""."""
    if task.status.state is not TaskState.RUNNING:
        return ""
    messages = []
    if kills := task.status.memory_kills:
        cause = describe_kill_cause(view, kills)
        messages.append(f"{describe_kill_count(kills.count)}, last at {kills.last_at:{_TIME_FORMAT}}: {cause}")
    if forks := task.status.failed_forks:
        messages.append(f"reached its limit of {forks.limit} processes, last at {forks.last_at:{_TIME_FORMAT}}")
    return ". ".join(messages)


def _port_conflict_message(view: StoreView, task: Task) -> str:
    """Describe the service's ingress ports that are taken by other processes on the task's node, or return ""."""
    node = view.get(Node, task.node_id) if task.status.state is TaskState.RUNNING else None
    if node is None or not node.description.taken_ports:
        return ""
    service = view.get(Service, task.service_id)
    ports = service.endpoint.ports if service else []
    ingress = {f"{port.published_port}/{port.protocol}" for port in ports if port.publish_mode == "ingress"}
    conflicts = sorted(ingress.intersection(node.description.taken_ports))
    return describe_port_conflict(view, node, conflicts) if conflicts else ""
