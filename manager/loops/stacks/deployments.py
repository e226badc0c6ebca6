"""Records each service's progress in its stack's revisions (manager/state/stacks/progress.py)."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime, timedelta

from common.clock import pending_deadline
from common.compose.names import STACK_LABEL
from common.model import Service, Stack, Task
from common.model.stack import DEPLOYING
from manager.loops.base import Requeue, TaskEvent, classify_task_change
from manager.state.progress_lookup import find_service_stack, progress_in_revision
from manager.state.stacks.ended_jobs import is_job_record_outdated
from manager.state.stacks.legacy_progress import convert_legacy_stack
from manager.state.stacks.progress import advance_progress, advance_stack, is_unfinished, monitor_deadline
from manager.store.base import Change, ObjectChange, PutObject, StoreView

# Health also changes with time and with the nodes' reports, neither of which is an event of the service.
POLL_INTERVAL = timedelta(seconds=2)
RECOVERY_POLL_INTERVAL = timedelta(seconds=10)  # for a service that no deploy waits for
WRITE_INTERVAL_PER_SERVICE = timedelta(milliseconds=5)  # a write costs as much as the stack is large
MAX_UNBATCHED_SERVICES = 20


class DeploymentLoop:
    """The key "service:<id>" checks one service, and queues the key "stack:<name>", which writes, if it has made progress."""

    name = "revisions"
    serial = False
    kinds = (Stack, Service, TaskEvent.LIFECYCLE, TaskEvent.PROGRESS)

    def __init__(self) -> None:
        self._stack_service_ids: set[str] = set()  # so that other tasks cost no key

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if isinstance(subject, Task):
            is_in_stack = subject.service_id in self._stack_service_ids
            is_relevant = is_in_stack and classify_task_change(change) is not TaskEvent.SCHEDULING
            return (f"service:{subject.service_id}",) if is_relevant else ()
        if isinstance(subject, Stack):
            return (f"stack:{subject.spec.name}",)

        self._stack_service_ids.discard(subject.id)
        if not isinstance(subject, Service) or STACK_LABEL not in subject.spec.labels:
            return ()
        if change.after is None:
            return (f"stack:{subject.spec.labels[STACK_LABEL]}",)
        self._stack_service_ids.add(subject.id)
        return (f"service:{subject.id}",)

    def start(self, view: StoreView) -> Iterable[str]:
        self._stack_service_ids = {service.id for service in view.all(Service) if STACK_LABEL in service.spec.labels}
        return [f"stack:{stack.spec.name}" for stack in view.all(Stack)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        kind, _, id = key.partition(":")
        if kind == "stack":
            return [change for stack in view.find(Stack, "name", id) for change in _record_progress(view, stack)]
        service = view.get(Service, id)
        stack = find_service_stack(view, service) if service else None
        return [*_check_service(view, stack, service)] if service and stack else []


def _check_service(view: StoreView, stack: Stack, service: Service) -> list[Requeue]:
    for revision in stack.revisions:
        progress = progress_in_revision(revision, service)
        if progress and advance_progress(view, progress, is_current=revision is stack.current_revision) != progress:
            return [Requeue(f"stack:{stack.spec.name}", _next_write_time(view, stack))]
    if progress_in_revision(stack.current_revision, service) and is_job_record_outdated(view, stack, service):
        return [Requeue(f"stack:{stack.spec.name}", _next_write_time(view, stack))]
    return _schedule_check(view, stack, service)


def _next_write_time(view: StoreView, stack: Stack) -> datetime:
    size = len(stack.current_revision.progress)
    if size <= MAX_UNBATCHED_SERVICES:
        return view.now
    return pending_deadline(stack.updated_at, size * WRITE_INTERVAL_PER_SERVICE, view.now) or view.now


def _record_progress(view: StoreView, stack: Stack) -> list[Change | Requeue]:
    if (write_at := _next_write_time(view, stack)) > view.now:
        return [Requeue(f"stack:{stack.spec.name}", write_at)]
    advanced = advance_stack(view, convert_legacy_stack(view, stack))
    if advanced != stack:
        return [PutObject(advanced)]
    services = view.find(Service, "stack", stack.spec.name)
    return [check for service in services for check in _schedule_check(view, stack, service)]


def _schedule_check(view: StoreView, stack: Stack, service: Service) -> list[Requeue]:
    progress = progress_in_revision(stack.current_revision, service)
    if progress is None or service.stopped or not is_unfinished(service, progress):
        return []
    poll_at = view.now + (POLL_INTERVAL if progress.state == DEPLOYING else RECOVERY_POLL_INTERVAL)
    return [Requeue(f"service:{service.id}", min(poll_at, monitor_deadline(view, service) or poll_at))]
