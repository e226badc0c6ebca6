"""The fake worker of all cluster simulations: it derives a task's next status from the behavior of its container."""

from collections.abc import Callable
from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from common.model import ContainerStatus, Task, TaskState, TaskStatus
from common.model.finishing import DEFAULT_GRACE_PERIOD, OVERLAP_DELAY, Finishing
from common.model.task import LISTENING_UNHEALTHY_MESSAGE, NetworkUse
from common.reasons import Reason

STARTUP_STATES = (TaskState.ACCEPTED, TaskState.PREPARING, TaskState.READY, TaskState.STARTING, TaskState.RUNNING)


class Fault(NamedTuple):
    """A task that has been in `state` for `after` seconds moves to `result`. The result RUNNING stands for unhealthy."""

    state: TaskState
    after: float = 0
    result: TaskState = TaskState.FAILED
    error: str = ""
    reason: str = ""  # an older worker reports none


class Behavior(NamedTuple):
    """Describes a container. Times are in seconds; the last two count from when the task turned unhealthy."""

    fault: Fault | None = None
    is_stateless: bool = True
    is_busy: bool = False  # a job does not complete
    reported_states: tuple[TaskState, ...] = STARTUP_STATES  # a real worker omits those that pass quickly
    prepare_time: float = 0
    start_time: float = 0  # until its health check passes
    stop_time: float = 0
    request_time: float = 0  # for which requests continue after it has been reported as finishing them
    work_time: float = 0  # likewise, for work after the stop signal; needs a long grace period
    has_spare_memory: bool = True
    is_killed: bool = False  # at the end of `stop_time`
    recovery_time: float | None = None
    listening_time: float | None = None
    network_use: NetworkUse | None = None  # reported once it is running


class Transition(NamedTuple):
    status: TaskStatus
    due_at: datetime | None = None  # None for immediately

    def is_due(self, now: datetime) -> bool:
        return self.due_at is None or self.due_at <= now

    def apply(self, task: Task, now: datetime) -> Task:
        before = task.status
        timestamp = before.timestamp if self.status.state is before.state else now
        up_since = timestamp if self.status.state is TaskState.RUNNING else before.up_since
        use = before.network_use
        if self.status.network_use and not use:
            use = replace(self.status.network_use, listening_since=now)
        return replace(task, status=replace(self.status, timestamp=timestamp, up_since=up_since, network_use=use))


def _next_finishing_transition(task: Task, behavior: Behavior) -> Transition | None:
    if behavior.request_time and task.request_deadlines:
        finishing = Finishing.REQUESTS
    elif behavior.work_time:
        finishing = Finishing.WORK if behavior.has_spare_memory else Finishing.WORK_WITHOUT_ROOM
    else:
        return None
    if task.status.finishing == finishing:
        return None
    due_at = None if task.status.finishing else task.updated_at + OVERLAP_DELAY
    return Transition(replace(task.status, finishing=finishing), due_at)


def _remaining_stop_time(task: Task, behavior: Behavior) -> float:
    """Return the seconds from the task's last change until its exit."""
    if task.displaced:
        return 0
    if behavior.request_time and task.request_deadlines:
        allowed = (task.request_deadlines.requests - task.updated_at).total_seconds()
        return min(behavior.request_time, max(allowed, 0))
    if behavior.request_time:
        return DEFAULT_GRACE_PERIOD.total_seconds()
    return behavior.work_time if task.status.finishing else behavior.stop_time


def next_transition(task: Task, behavior_of: Callable[[Task], Behavior]) -> Transition | None:
    state = task.status.state
    if state.order < TaskState.ASSIGNED.order or state.terminal:
        return None
    behavior = behavior_of(task)

    def after(
        seconds: float, target: TaskState, since: datetime = task.status.timestamp, reason: str = "", **fields
    ) -> Transition:
        container = ContainerStatus(container_id=task.id) if target.order >= TaskState.READY.order else None
        status = TaskStatus(state=target, container_status=container, stateless=behavior.is_stateless, **fields)
        if container:
            status = replace(status, has_writable_mount=not behavior.is_stateless)
        if target is TaskState.RUNNING:
            status = replace(status, network_use=behavior.network_use)
        return Transition(status.with_reason(reason), since + timedelta(seconds=seconds) if seconds else None)

    if task.desired_state.order > TaskState.COMPLETE.order:
        has_started = state.order >= TaskState.STARTING.order
        if state is TaskState.RUNNING and (finishing := _next_finishing_transition(task, behavior)):
            return finishing
        stop_time = _remaining_stop_time(task, behavior) if has_started else 0
        return after(stop_time, TaskState.SHUTDOWN, task.updated_at, was_killed=behavior.is_killed and has_started)

    fault = behavior.fault
    is_unhealthy = state is TaskState.RUNNING and not task.status.healthy
    if fault and fault.state is state and not (is_unhealthy and fault.result is state):
        return after(fault.after, fault.result, reason=fault.reason, err=fault.error, healthy=not fault.error)
    if is_unhealthy and behavior.recovery_time is not None:
        return after(behavior.recovery_time, state)
    if is_unhealthy and behavior.listening_time is not None and not task.status.message:
        fields = {"err": task.status.err, "healthy": False, "message": LISTENING_UNHEALTHY_MESSAGE}
        if fault and fault.reason:
            fields |= {"message": "port is open", "reason": Reason.LISTENING_UNHEALTHY}
        return after(behavior.listening_time, state, **fields)
    if state is TaskState.RUNNING:
        return (
            after(0, TaskState.COMPLETE) if task.desired_state is TaskState.COMPLETE and not behavior.is_busy else None
        )

    target = next(step for step in behavior.reported_states if step.order > state.order)
    if task.desired_state is TaskState.READY and target.order > TaskState.READY.order:
        return None
    if target is TaskState.STARTING:
        return after(0, target, healthy=not behavior.start_time)
    return after(
        {TaskState.READY: behavior.prepare_time, TaskState.RUNNING: behavior.start_time}.get(target, 0), target
    )
