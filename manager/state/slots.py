"""What the loops over services share: slots, live tasks, how tasks are born and ended, which nodes can hold one.

A slot is a place of a service that one running task fills; for global services it is a node. All functions are pure.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import SECOND, Node, Service, ServiceMode, Task, TaskState, TaskStatus, Version
from common.model.service import JobRun, TaskRestartPolicy
from common.model.task import UNHEALTHY_ERROR
from manager.store.base import Change, Delete, ObjectChange, Put, View
from manager.store.indices import slot_key

IdGenerator = Callable[[], str]

MAX_TASKS_PER_RECONCILE = 2000  # tasks of one service that one look changes; the change brings the next
DEFAULT_RESTART_DELAY = 5 * SECOND
COMPOSE_RESTART_DELAY = SECOND // 10  # as docker compose has it
FAILURE_STATES = (TaskState.FAILED, TaskState.REJECTED)
EXITED_STATES = (TaskState.COMPLETE, *FAILURE_STATES)


def service_mode_name(service: Service) -> str:
    """replicated, global, replicated-job or global-job."""
    given = service.spec.mode
    if given.global_ is not None:
        return "global"
    if given.replicated_job is not None:
        return "replicated-job"
    return "replicated" if given.global_job is None else "global-job"


def desired_replicas(given: ServiceMode) -> int | None:
    """How many tasks a spec asks for at a time: one where it does not say, None where the nodes decide."""
    if given.global_ is not None or given.global_job is not None:
        return None
    job, plain = given.replicated_job, given.replicated
    number = job.max_concurrent if job else plain.replicas if plain else None
    return 1 if number is None else number


def total_completions(given: ServiceMode) -> int | None:
    """The same of a job from its beginning to its end."""
    job = given.replicated_job
    return desired_replicas(given) if job is None or job.total_completions is None else job.total_completions


def is_job(service: Service) -> bool:
    return service_mode_name(service).endswith("-job")


def current_iteration(service: Service) -> int:
    return service.job_status.job_iteration.index if service.job_status else 0


def current_generation(service: Service) -> tuple[int, int]:
    """What new tasks of the service belong to: its spec's version and, of a job, the iteration."""
    return service.spec_version.index, current_iteration(service)


def stable_version(service: Service) -> Version:
    """The version of new tasks that are not an update's first ones."""
    return Version(index=service.trial.before) if service.trial else service.spec_version


def has_desired_version(service: Service, task: Task) -> bool:
    """Whether the service wants tasks of this version for now. A job's run keeps its own."""
    return is_job(service) or task.spec_version in (service.spec_version, stable_version(service))


def awaits_dependencies(service: Service) -> bool:
    """Whether tasks of the present turn must not run yet, because of what the service depends on."""
    return bool(service.spec.depends_on) and service.cleared != current_generation(service)


def timedelta_from_ns(value: int) -> timedelta:
    return timedelta(microseconds=value / 1000)


def should_run(task: Task) -> bool:
    """Wanted to run (a job's task: to complete)."""
    return task.desired_state.order <= TaskState.COMPLETE.order


def is_on_lost_node(view: View, task: Task) -> bool:
    """Assigned to a node that is down or was removed, so that nothing more will be heard of the task."""
    if not task.node_id or task.status.state.order < TaskState.ASSIGNED.order:
        return False
    node = view.get(Node, task.node_id)
    return node is None or node.status.state == "down"


def can_keep_tasks(node: Node | None) -> bool:
    """Whether tasks may stay on the node: it is neither gone, nor down, nor drained."""
    return node is not None and node.status.state != "down" and node.spec.availability != "drain"


def waits_for_node(view: View, service: Service, task: Task) -> bool:
    """A global service's task on a node that is down: none could take its place, so it is there still when the node is back.

    Not where it is of an older spec, or an update would have to wait for the node; nor where the policy would leave it at that
    if the node was off.
    """
    node = view.get(Node, task.node_id)
    if node is None or node.status.state != "down" or node.spec.availability == "drain":
        return False
    if service_mode_name(service) != "global" or restart_policy(service).condition == "none":
        return False
    updating = service.update_status is not None and service.update_status.completed_at is None
    return task.spec_version == stable_version(service) and (not updating or service.trial is not None)


def accepts_tasks(node: Node) -> bool:
    """Whether new tasks may come to the node, now or as soon as it is ready."""
    return node.status.state != "down" and node.spec.availability == "active"


def is_task_stopped(view: View, task: Task) -> bool:
    """No container of the task runs any more, as far as can be known."""
    return (
        task.status.state.terminal or task.status.state.order < TaskState.ASSIGNED.order or is_on_lost_node(view, task)
    )


def group_by_slot(tasks: Iterable[Task]) -> dict[str, list[Task]]:
    """Slot key → tasks, oldest first."""
    slots: dict[str, list[Task]] = defaultdict(list)
    for task in sorted(tasks, key=lambda task: task.created_at):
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
    """A task NEW of the service's present spec, or of the `version` that runs still; `ready`: it must wait for a predecessor before it
    runs. A job's task belongs to a `run`, with the spec of that."""
    job = is_job(service)
    ready = ready or awaits_dependencies(service)
    running = TaskState.COMPLETE if job else TaskState.RUNNING
    version = Version(index=run.spec_version) if run else version
    return Task(
        id=id,
        service_id=service.id,
        slot=slot,
        node_id=node_id,
        spec_version=version or service.spec_version,
        status=TaskStatus(state=TaskState.NEW, message="created"),
        desired_state=TaskState.READY if ready else running,
        name=f"{service.spec.name}.{slot or node_id}.{id}",
        job_iteration=Version(index=run.number) if run else None,
    )


def lifecycle_changed(change: ObjectChange) -> bool:
    """A task's birth, end or changed wish; not every step of a starting task."""
    before, after = change.before, change.after
    if not isinstance(before, Task) or not isinstance(after, Task):
        return True
    return before.desired_state != after.desired_state or before.status.state.terminal != after.status.state.terminal


def shut_down_task(task: Task) -> Put:
    return Put(replace(task, desired_state=TaskState.SHUTDOWN))


def remove_task(task: Task) -> Change:
    """End the task and its record: at once where no worker has it, else when its worker reports the end."""
    if task.status.state.order < TaskState.ASSIGNED.order:
        return Delete(task)
    return Put(replace(task, desired_state=TaskState.REMOVE))


def restart_policy(service: Service) -> TaskRestartPolicy:
    """As cron does, a schedule leaves it at a run that failed, unless somebody says otherwise."""
    default = TaskRestartPolicy(condition="none" if service.spec.schedule else "any")
    return service.spec.task_template.restart_policy or default


def restarts_promptly(service: Service) -> bool:
    """Whether tasks are started again as docker compose does it, where the file names no delay."""
    return restart_policy(service).delay is None and COMPOSE_MODE_LABEL in service.spec.labels


def restart_delay(service: Service) -> timedelta:
    delay = restart_policy(service).delay
    return timedelta_from_ns(
        COMPOSE_RESTART_DELAY if restarts_promptly(service) else DEFAULT_RESTART_DELAY if delay is None else delay
    )


def may_restart(service: Service, task: Task) -> bool:
    """Whether the policy gives the ended `task` a successor. Its attempts are counted up to the moment of its end.

    docker compose never stops what is unhealthy: where we do, that is no end to leave it at.
    """
    policy = restart_policy(service)
    if policy.condition == "none":
        return COMPOSE_MODE_LABEL in service.spec.labels and UNHEALTHY_ERROR in task.status.err
    if task.status.state == TaskState.COMPLETE and (policy.condition == "on-failure" or is_job(service)):
        return False
    if not policy.max_attempts or not has_desired_version(service, task):
        return True
    return len(counted_restarts(service, task)) < policy.max_attempts


def counted_restarts(service: Service, task: Task) -> tuple[datetime, ...]:
    """The restarts of the task's slot that count against max_attempts: those in the window before the task's end.

    Only time in which the slot's tasks ran counts, or a window shorter than the delay would forget every restart.
    """
    policy = restart_policy(service)
    if not policy.max_attempts or not has_desired_version(service, task):
        return ()
    if not policy.window:
        return task.restarts
    begin = restart_timestamp(service, task) - timedelta_from_ns(policy.window)
    return tuple(moment for moment in task.restarts if moment >= begin)


def restart_timestamp(service: Service, task: Task) -> datetime:
    """The moment of the ended task's restart, on the clock of `restarts`: it stands still while nothing runs."""
    return task.restarts[-1] + task_uptime(service, task) if task.restarts else task.status.timestamp


def task_uptime(service: Service, task: Task) -> timedelta:
    """How long the ended task was up."""
    status = task.status
    if status.up_since is not None:
        return status.timestamp - status.up_since
    if status.state == TaskState.REJECTED or not status.healthy:
        return timedelta()
    # A worker of an older release does not say since when.
    return max(status.timestamp - task.created_at - restart_delay(service), timedelta())


def is_slot_finished(service: Service, tasks: list[Task]) -> bool:
    """Of a slot without live tasks: its newest one ended by itself, and the restart policy leaves it at that."""
    newest = tasks[-1]
    return (
        newest.status.state in EXITED_STATES
        and has_desired_version(service, newest)
        and not may_restart(service, newest)
    )
