"""Creates the tasks of jobs, which run to completion. A run starts on each update or on a schedule (schedules.py)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.model import Node, Service, Task, TaskState
from common.model.service import JobRun
from common.model.stop_reason import StopReason
from manager.loops.base import Requeue, TaskCreatingLoop, TaskEvent
from manager.scheduling.scheduler.filters import needs_global_task, node_satisfies_placement
from manager.state.services.stop_order import may_stop_tasks
from manager.state.tasks.runs import active_job_runs, has_task_started, is_job_slot_done, list_job_runs
from manager.state.tasks.slots import (
    accepts_tasks,
    desired_replicas,
    group_by_slot,
    has_job_mode,
    is_task_stopped,
    new_task,
    remove_task,
    service_mode_name,
    should_task_run,
    shut_down_task,
    task_lifecycle_changed,
    total_completions,
)
from manager.store.base import Change, ObjectChange, PutObject, StoreView


class JobLoop(TaskCreatingLoop):
    """Keys are service IDs, and "nodes" for all global jobs."""

    name = "jobs"
    serial = True
    kinds = (Service, TaskEvent.LIFECYCLE, Node)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if isinstance(subject, Service) and has_job_mode(subject):
            return (subject.id,)
        if isinstance(subject, Task) and subject.job_iteration is not None and task_lifecycle_changed(change):
            return (subject.service_id,)
        return ("nodes",) if isinstance(subject, Node) else ()

    def start(self, view: StoreView) -> Iterable[str]:
        return [service.id for service in view.all(Service) if has_job_mode(service)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        if key == "nodes":
            jobs = [service for service in view.all(Service) if service_mode_name(service) == "global-job"]
            return [change for service in jobs for change in self._reconcile_job(view, service)]
        service = view.get(Service, key)
        return [*self._reconcile_job(view, service)] if service is not None and has_job_mode(service) else []

    def _reconcile_job(self, view: StoreView, service: Service) -> Iterator[Change]:
        if service.pending_delete:
            return
        recorded, active = (
            {run.iteration for run in list_job_runs(service)},
            {run.iteration: run for run in active_job_runs(service)},
        )
        run_tasks: dict[int, list[Task]] = {number: [] for number in active}
        drained = True  # False while a task of a finished run is still stopping
        for task in view.find(Task, "service", service.id):
            number = task.job_iteration.index if task.job_iteration else -1
            if number not in recorded or (may_stop_tasks(service) and not task.status.state.terminal):
                if task.desired_state != TaskState.REMOVE:
                    reason = StopReason.SERVICE_STOPPED if service.stopped else StopReason.JOB_RUN_ENDED
                    yield remove_task(task, reason)
            elif number in active:
                run_tasks[number].append(task)
            elif not task.status.state.terminal:
                drained = drained and is_task_stopped(view, task)
                if should_task_run(task):
                    yield shut_down_task(task, StopReason.JOB_RUN_ENDED)
        if drained and not service.stopped:
            for number, tasks in run_tasks.items():
                yield from self._reconcile_run(view, service, active[number], group_by_slot(tasks))

    def _reconcile_run(
        self, view: StoreView, service: Service, run: JobRun, slots: dict[str, list[Task]]
    ) -> Iterator[Change]:
        for *_, task in slots.values():
            if task.spec_version.index != run.spec_version and should_task_run(task) and not has_task_started(task):
                yield from self._replace_outdated_task(view, service, run, task)
        if service_mode_name(service) == "replicated-job":
            yield from self._create_replicated_tasks(service, run, slots)
        else:
            yield from self._create_global_tasks(view, service, run, slots)

    def _replace_outdated_task(self, view: StoreView, service: Service, run: JobRun, task: Task) -> Iterator[Change]:
        """Replace a waiting task after its run has switched to a new spec version (manager/loops/services/schedules.py)."""
        node = None if task.slot else view.get(Node, task.node_id)
        if node and not node_satisfies_placement(node, service.spec.task_template):
            yield remove_task(task, StopReason.CONSTRAINT_VIOLATED)
            return
        yield shut_down_task(task, StopReason.SUPERSEDED)
        node_id = "" if task.slot else task.node_id
        yield PutObject(new_task(service, self._new_id(), slot=task.slot, node_id=node_id, ready=True, run=run))

    def _create_replicated_tasks(self, service: Service, run: JobRun, slots: dict[str, list[Task]]) -> Iterator[Change]:
        concurrent, total = desired_replicas(service.spec.mode) or 0, total_completions(service.spec.mode) or 0
        done = [tasks for tasks in slots.values() if is_job_slot_done(service, tasks)]
        active = [
            tasks
            for tasks in slots.values()
            if not is_job_slot_done(service, tasks) and any(map(should_task_run, tasks))
        ]
        taken = {tasks[0].slot for tasks in (*done, *active)}
        free = (slot for slot in range(1, total + len(taken) + 1) if slot not in taken)
        for _ in range(min(concurrent - len(active), total - len(taken))):
            yield PutObject(new_task(service, self._new_id(), slot=next(free), run=run))

    def _create_global_tasks(
        self, view: StoreView, service: Service, run: JobRun, slots: dict[str, list[Task]]
    ) -> Iterator[Change]:
        by_node = {tasks[0].node_id: tasks for tasks in slots.values()}
        for node in view.all(Node):
            tasks = by_node.get(node.id, [])
            free = not tasks or not (any(map(should_task_run, tasks)) or is_job_slot_done(service, tasks))
            if free and accepts_tasks(node) and needs_global_task(node, service, service.spec.task_template):
                yield PutObject(new_task(service, self._new_id(), node_id=node.id, run=run))
