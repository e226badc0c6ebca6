"""Provides the pure functions that the service loops share: slots, task creation and shutdown, node eligibility and restart policy.

A slot is the position in a service that one running task fills. For a global service, each node is a slot.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.compose.runtime_policy import runtime_policy
from common.model import SECOND, Node, Service, ServiceMode, Task, TaskState, TaskStatus, Version
from common.model.service import JobRun, TaskRestartPolicy
from common.model.stop_reason import StopReason
from common.one_off import ONE_OFF_LABEL
from common.reasons import UNHEALTHY_REASONS, Reason
from manager.state.tasks.default_restart import restarts_by_default
from manager.state.tasks.stop_reasons import reason_for_ended_task
from manager.store.base import Change, DeleteObject, ObjectChange, PutObject, StoreView
from manager.store.indices import slot_key

IdGenerator = Callable[[], str]

MAX_TASKS_PER_RECONCILE = 2000  # tasks changed per reconcile; the commit triggers the next batch
DEFAULT_RESTART_DELAY = 5 * SECOND
COMPOSE_RESTART_DELAY = SECOND // 10  # matches docker compose
NOT_UNBLOCKED = (0, 0)  # as `Service.unblocked_generation`: no version has been released since the service started
PENDING_MESSAGE = "pending task scheduling"
FAILURE_STATES = (TaskState.FAILED, TaskState.REJECTED)
EXITED_STATES = (TaskState.COMPLETE, *FAILURE_STATES)


def service_mode_name(service: Service) -> str:
    """Return "replicated", "global", "replicated-job" or "global-job"."""
    mode = service.spec.mode
    if mode.global_ is not None:
        return "global"
    if mode.replicated_job is not None:
        return "replicated-job"
    return "replicated" if mode.global_job is None else "global-job"


def desired_replicas(mode: ServiceMode) -> int | None:
    """Return how many tasks should run concurrently. The default is 1, and global modes return None."""
    if mode.global_ is not None or mode.global_job is not None:
        return None
    job, replicated = mode.replicated_job, mode.replicated
    count = job.max_concurrent if job else replicated.replicas if replicated else None
    return 1 if count is None else count


def total_completions(mode: ServiceMode) -> int | None:
    """Return how many tasks a replicated job must complete in total. Other modes return `desired_replicas`."""
    job = mode.replicated_job
    return desired_replicas(mode) if job is None or job.total_completions is None else job.total_completions


def has_job_mode(service: Service) -> bool:
    return service_mode_name(service).endswith("-job")


def current_job_iteration(service: Service) -> int:
    return service.job_status.job_iteration.index if service.job_status else 0


def current_generation(service: Service) -> tuple[int, int]:
    return service.spec_version.index, current_job_iteration(service)


def stable_spec_version(service: Service) -> Version:
    """Return the spec version for new tasks outside the canary."""
    return Version(index=service.canary_state.previous_spec_version) if service.canary_state else service.spec_version


def choose_task_version(service: Service, slot_tasks: Sequence[Task] = (), predecessor: Task | None = None) -> Version:
    """Return the version of a slot's next task. `predecessor` is the task that it takes over from, unless the slot is vacant.

    That is the current version once its dependencies allow it, and otherwise the stable one. A slot that an update or a canary has not
    reached also keeps the stable version: the updater decides when it is that slot's turn.
    """
    current = service.spec_version
    previous = predecessor.spec_version if predecessor else None
    if has_job_mode(service):
        return current
    if service.canary_state:
        return current if previous == current else stable_spec_version(service)

    stable = Version(index=service.fallback.spec_version) if service.fallback else None
    if stable and (previous == stable or _runs_earlier_version(service, predecessor)):
        return stable
    if not awaits_dependencies(service):
        return current

    # The stable version may not support the replicas that the update adds, and a user may have stopped it for the migration.
    has_served = any(task.status.up_since or task.status.state in EXITED_STATES for task in slot_tasks)
    if stable and has_served and service.unblocked_generation != NOT_UNBLOCKED:
        return stable
    was_released = previous is not None and previous.index == service.unblocked_generation[0]
    has_run = predecessor is not None and predecessor.status.up_since is not None
    return previous if previous and (was_released or has_run) else current


def _runs_earlier_version(service: Service, task: Task | None) -> bool:
    return task is not None and task.status.state is TaskState.RUNNING and task.spec_version != service.spec_version


def has_desired_version(service: Service, task: Task) -> bool:
    """Return whether the task's spec version is still desired. This is always true for a job, whose runs keep their version."""
    if has_job_mode(service) or task.spec_version == service.spec_version:
        return True
    return task.spec_version == choose_task_version(service, (task,))


def awaits_dependencies(service: Service) -> bool:
    """Return whether `depends_on` still holds back the tasks of the current generation."""
    return bool(service.spec.depends_on) and service.unblocked_generation != current_generation(service)


def without_dependency_wait(service: Service) -> Service:
    """Return the service with its current version released. Earlier updates of its dependencies no longer restart it."""
    return replace(service, unblocked_generation=current_generation(service), dependency_generations={})


def timedelta_from_ns(value: int) -> timedelta:
    return timedelta(microseconds=value / 1000)


def should_task_run(task: Task) -> bool:
    """Return whether the task is meant to run or, for a job, to complete."""
    return task.desired_state.order <= TaskState.COMPLETE.order


def is_on_lost_node(view: StoreView, task: Task) -> bool:
    """Return whether the task is assigned to a node that is down or removed, so that no more status updates will arrive."""
    if not task.node_id or task.status.state.order < TaskState.ASSIGNED.order:
        return False
    node = view.get(Node, task.node_id)
    return node is None or node.status.state == "down"


def is_waiting_for_node(task: Task) -> bool:
    """Return whether the task stays on a silent node. Its status is stale, so it is reported as pending."""
    return bool(task.node_wait_reason) and should_task_run(task) and not task.status.state.terminal


def is_handing_over(task: Task | None) -> bool:
    """Return whether the task stays on a silent node, while a successor fills its slot."""
    return task is not None and task.awaits_successor and is_waiting_for_node(task)


def reported_task_status(task: Task) -> TaskStatus:
    if not is_waiting_for_node(task):
        return task.status
    return TaskStatus(timestamp=task.updated_at, state=TaskState.PENDING, message="waiting for its node")


def can_keep_tasks(node: Node | None) -> bool:
    return node is not None and node.status.state != "down" and node.spec.availability != "drain"


def is_evacuating(node: Node | None) -> bool:
    """Return whether the node is shutting down, and waits for its tasks and volumes to move."""
    if node is None or node.status.shutdown is None:
        return False
    return node.status.shutdown.evacuating and node.status.state == "ready"


def accepts_tasks(node: Node) -> bool:
    """Return whether new tasks may be assigned to the node, now or once it is ready."""
    return node.status.state != "down" and node.status.shutdown is None and node.spec.availability == "active"


def is_task_stopped(view: StoreView, task: Task) -> bool:
    """Return whether the task has no running container, as far as the manager can determine.

    On a node that is cut off, that includes the tasks whose data a user has told the cluster to replace.
    """
    if task.stop_reason in (StopReason.VOLUME_FAILOVER, StopReason.REPINNED):
        node = view.get(Node, task.node_id)
        if node is not None and node.status.is_cut_off:
            return True
    return (
        task.status.state.terminal or task.status.state.order < TaskState.ASSIGNED.order or is_on_lost_node(view, task)
    )


def slot_order(task: Task) -> tuple[datetime, bool]:
    """Return the sort key of a slot's history, whose last task shows whether the slot is finished.

    Tasks are in order of creation. One that outlasted later tasks, such as those of a failed start-first update, comes after them.
    """
    return task.ordered_after or task.created_at, task.ordered_after is not None


def group_by_slot(tasks: Iterable[Task]) -> dict[str, list[Task]]:
    """Group tasks by slot key, in `slot_order`."""
    slots: dict[str, list[Task]] = defaultdict(list)
    for task in sorted(tasks, key=slot_order):
        slots[slot_key(task)].append(task)
    return slots


def new_task(
    service: Service,
    id: str,
    *,
    slot: int = 0,
    node_id: str = "",
    ready: bool = False,
    version: Version | None = None,
    run: JobRun | None = None,
) -> Task:
    """Create a task in state NEW, with the service's current spec or an older `version`.

    With `ready`, the task waits for its predecessor before it runs. A job's task belongs to `run` and uses that run's spec
    version.
    """
    version = Version(index=run.spec_version) if run else version
    return Task(
        id=id,
        service_id=service.id,
        slot=slot,
        node_id=node_id,
        spec_version=version or service.spec_version,
        status=TaskStatus(state=TaskState.NEW, message="created"),
        desired_state=_initial_desired_state(service, ready=ready),
        name=f"{service.spec.name}.{slot or node_id}.{id}",
        job_iteration=Version(index=run.iteration) if run else None,
    )


def _initial_desired_state(service: Service, *, ready: bool) -> TaskState:
    """A container copies the mounts in `volumes_from` when it is created, so such a task is not prepared before its dependencies."""
    container = service.spec.task_template.container_spec
    if awaits_dependencies(service):
        return TaskState.PENDING if container and container.volumes_from else TaskState.READY
    if ready or (service.spec.schedule and runs_at_most_once(service)):  # see `must_prepare_first`
        return TaskState.READY
    return TaskState.COMPLETE if has_job_mode(service) else TaskState.RUNNING


def task_lifecycle_changed(change: ObjectChange) -> bool:
    """Return whether a task was created, deleted, terminated or given a new desired state. Ignores intermediate startup states."""
    before, after = change.before, change.after
    if not isinstance(before, Task) or not isinstance(after, Task) or before.stop_reason != after.stop_reason:
        return True
    return before.desired_state != after.desired_state or before.status.state.terminal != after.status.state.terminal


def shut_down_task(task: Task, reason: StopReason) -> PutObject:
    return _stop_task(task, TaskState.SHUTDOWN, reason)


def remove_task(task: Task, reason: StopReason) -> Change:
    """Delete an unassigned task immediately. An assigned task is marked for removal, and deleted once its worker reports the exit."""
    if task.status.state.order < TaskState.ASSIGNED.order:
        return DeleteObject(task)
    return _stop_task(task, TaskState.REMOVE, reason)


def _stop_task(task: Task, desired_state: TaskState, reason: StopReason) -> PutObject:
    """Set the desired state, and record why. The first reason stays, which for an ended task is its worker's."""
    if not should_task_run(task):
        recorded = task.stop_reason
    elif task.status.state.terminal:
        recorded = reason_for_ended_task(task.status)
    else:
        recorded = reason.value
    is_exclusive = task.is_exclusive and task.desired_state.order > TaskState.READY.order  # a held task never starts
    return PutObject(replace(task, desired_state=desired_state, stop_reason=recorded, is_exclusive=is_exclusive))


def restart_policy(service: Service) -> TaskRestartPolicy:
    """Return the service's restart policy.

    Like cron, a scheduled job does not retry a failed run by default. An autoscaled service replaces every task that exits, because
    its replica count is the capacity that the load requires.
    """
    default = TaskRestartPolicy(condition="none" if service.spec.schedule else "any")
    policy = service.spec.task_template.restart_policy or default
    return replace(policy, condition="any", max_attempts=None) if service.spec.autoscale else policy


def runs_at_most_once(service: Service) -> bool:
    """Return whether the service is a scheduled or one-off job whose runs are not retried, even after a drain or the loss of a node."""
    is_run = service.spec.schedule is not None or ONE_OFF_LABEL in service.spec.labels
    return is_run and restart_policy(service).condition == "none"


def must_not_restart_elsewhere(service: Service, task: Task) -> bool:
    """Return whether the live task may have started a run that must not be repeated. Its worker may not have reported the start yet."""
    released = task.desired_state is TaskState.COMPLETE and task.status.state.order >= TaskState.ASSIGNED.order
    return released and runs_at_most_once(service)


def uses_compose_restart_delay(service: Service) -> bool:
    """Return whether the service restarts quickly, as in docker compose. This applies to projects that set no restart delay."""
    return restart_policy(service).delay is None and runtime_policy(service.spec.labels).restarts_as_container


def restart_delay(service: Service) -> timedelta:
    if uses_compose_restart_delay(service):
        return timedelta_from_ns(COMPOSE_RESTART_DELAY)
    delay = restart_policy(service).delay
    return timedelta_from_ns(DEFAULT_RESTART_DELAY if delay is None else delay)


def may_restart(service: Service, task: Task) -> bool:
    """Return whether the restart policy replaces the exited `task`. Attempts are counted as of its exit time.

    In a compose project, a task that was stopped for being unhealthy is replaced even if the policy is "none", because docker compose
    would have kept the container running.
    """
    if task.status.state == TaskState.COMPLETE and has_job_mode(service):
        return False
    if task.status.reason == Reason.STOPPED_BY_USER:
        return False
    if task.waited_for_node and not runs_at_most_once(service):
        return True  # it was lost with its node, which does not count as an exit
    policy = restart_policy(service)
    if policy.condition == "none":
        if restarts_by_default(service, task):
            return True
        return runtime_policy(service.spec.labels).keeps_unhealthy_tasks and task.status.reason in UNHEALTHY_REASONS
    if task.status.state == TaskState.COMPLETE and policy.condition == "on-failure":
        return False
    if not policy.max_attempts or not has_desired_version(service, task):
        return True
    return len(restarts_within_window(service, task)) < policy.max_attempts


def restarts_within_window(service: Service, task: Task) -> tuple[datetime, ...]:
    """Return the slot's restarts that count toward `max_attempts`: those within the window before the task exited.

    Only uptime counts toward the window. Otherwise, a window shorter than the restart delay would never contain a restart.
    """
    policy = restart_policy(service)
    if not policy.max_attempts or not has_desired_version(service, task):
        return ()
    if not policy.window:
        return task.restarts
    start = restart_timestamp(service, task) - timedelta_from_ns(policy.window)
    return tuple(moment for moment in task.restarts if moment >= start)


def restart_timestamp(service: Service, task: Task) -> datetime:
    """Return when the exited task restarts. Like `Task.restarts`, the result uses a clock that counts only task uptime."""
    return task.restarts[-1] + task_uptime(service, task) if task.restarts else task.status.timestamp


def task_uptime(service: Service, task: Task) -> timedelta:
    status = task.status
    if status.up_since is not None:
        return status.timestamp - status.up_since
    if status.state == TaskState.REJECTED or not status.healthy:
        return timedelta()
    # A status that an earlier release stored has no `up_since`.
    return max(status.timestamp - task.created_at - restart_delay(service), timedelta())


def is_slot_finished(service: Service, tasks: list[Task]) -> bool:
    """Return whether a slot without active tasks is done: its newest task exited on its own and will not be restarted."""
    newest = tasks[-1]
    return (
        newest.status.state in EXITED_STATES
        and has_desired_version(service, newest)
        and not may_restart(service, newest)
    )
