"""Decides from the nodes' counts when a route begins to fail and when it has recovered. All functions are pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from itertools import islice

from common.model import EPOCH, Revision, Service, Stack
from common.model.web import RequestFailure
from common.protocol.wire import RequestCounts
from common.text.commits import format_commit
from common.web.failing_requests import are_requests_failing
from manager.state.lookup import stack_name_of
from manager.state.tasks.slots import has_job_mode
from manager.state.tasks.task_counts import tasks_in_phase
from manager.store.base import StoreView

MIN_FAILURES = 10
CONFIRMATION_TIME = 10.0  # seconds from the first failure to the last; a shorter burst is not reported
_QUIET_TIME = 5.0  # seconds without a failure before a new task counts as a possible fix
_HANDOVER_TIME = timedelta(seconds=3)  # for which a replaced task may still respond


def judge_route(
    view: StoreView, service: Service, route: str, counts: Sequence[RequestCounts]
) -> RequestFailure | None:
    """Return the route's record, which stays the same for as long as its requests fail."""
    recorded = service.request_failures.get(route)
    if not are_requests_failing(counts, were_failing=recorded is not None, min_failures=MIN_FAILURES):
        return None
    latest = min((each for each in counts if each.failed), key=lambda each: each.last_failure_age)
    if _may_be_fixed(view, service, latest.last_failure_age):
        return None
    if recorded:
        return recorded

    duration = max(each.failing_for for each in counts)
    if duration - latest.last_failure_age < CONFIRMATION_TIME:
        return None
    since = view.now - timedelta(seconds=duration)
    changed_at, change = max((each for each in _changes(view, service) if each[0] <= since), default=(EPOCH, ""))
    failed = sum(each.failed + each.ignored for each in counts)
    return RequestFailure(
        since=since,
        failed=failed,
        total=failed + sum(each.succeeded for each in counts),
        cause=latest.cause,
        change=change,
        changed_at=changed_at,
    )


def _may_be_fixed(view: StoreView, service: Service, last_failure_age: float) -> bool:
    """Return whether a task of the stack has started since the last failure. Without visitors, nothing else would show a fix."""
    if last_failure_age < _QUIET_TIME:
        return False
    last_failure_at = view.now - timedelta(seconds=last_failure_age)
    servers = (member for member in _stack_services(view, service) if not has_job_mode(member))
    newest = (task for member in servers for task in islice(tasks_in_phase(view, member, "running"), 1))
    return any(task.status.timestamp + _HANDOVER_TIME > last_failure_at for task in newest)


def _stack_services(view: StoreView, service: Service) -> list[Service]:
    name = stack_name_of(service)
    return [*view.find(Service, "stack", name)] if name else [service]


def _changes(view: StoreView, service: Service) -> Iterator[tuple[datetime, str]]:
    """Yield the stack's revisions, and the updates of its services that were not part of one."""
    deployed: set[tuple[str, int]] = set()
    for stack in view.find(Stack, "name", stack_name_of(service)):
        for revision in stack.revisions:
            deployed.update((progress.service_id, progress.spec_version) for progress in revision.progress.values())
            yield revision.at, _describe_revision(revision)

    for member in _stack_services(view, service):
        status = member.update_status
        if status and status.started_at and (member.id, member.spec_version.index) not in deployed:
            yield status.started_at, f"an update of service {member.spec.name}"


def _describe_revision(revision: Revision) -> str:
    detail = revision.note
    if revision.source and not detail:
        detail = f"commit {format_commit(revision.source.commit, uncommitted=revision.source.uncommitted)}"
    return f"revision {revision.number} ({detail})" if detail else f"revision {revision.number}"
