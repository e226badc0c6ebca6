"""Polls a service's `hostnames_from`, and stores the entries that have changed. Any manager can do so.

The node of one of the service's tasks sends the request, as for an autoscaling metric. A poll that fails changes no entry.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from common.masking import mask_url_query
from common.model import ListedHostname, Service, Task, TaskState
from common.model.web import HostnameListStatus
from common.protocol.wire import HostnameListReport, HostnameListRequest, LoadRequest
from common.web.hostname_lists import find_listing_route
from manager.dispatcher.request_counts import QueryLoads
from manager.state.tasks.silent_tasks import is_on_silent_node
from manager.state.tasks.slots import should_task_run
from manager.state.web.listed_hostnames import listed_hostname_id
from manager.store.base import Change, DeleteObject, PutObject, Store, StoreView
from manager.store.retry import commit_with_retry

MAX_POLLED_TASKS = 3
ENTRIES_PER_COMMIT = 250
BULK_SIZE = 50  # new entries in one poll
_MAX_ERROR_LENGTH = 300  # characters


class _ListUpdate(NamedTuple):
    """Holds what one commit stores."""

    digest: str
    error: str
    added: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()
    is_bulk: bool = False


def list_pollable_tasks(view: StoreView, service_id: str) -> list[Task]:
    """Return the tasks to try in turn. The oldest comes first, because a release that is being tried may be rolled back."""
    tasks = (task for task in view.find(Task, "service", service_id) if should_task_run(task))
    healthy = [task for task in tasks if task.status.state is TaskState.RUNNING and task.status.healthy]
    reachable = (task for task in healthy if not is_on_silent_node(view, task))
    return sorted(reachable, key=lambda task: (task.created_at, task.id))[:MAX_POLLED_TASKS]


async def poll_hostname_list(store: Store, query_loads: QueryLoads, service_id: str) -> None:
    """Store the service's list, or the error. Do nothing while no task can respond. Raises Unavailable if the store is."""
    while not await _try_poll(store, query_loads, service_id):
        pass  # another poll has committed meanwhile, and may have read the list earlier


async def _try_poll(store: Store, query_loads: QueryLoads, service_id: str) -> bool:
    view = store.view()
    service = view.get(Service, service_id)
    route = find_listing_route(service.spec) if service else None
    tasks = list_pollable_tasks(view, service_id)
    if service is None or route is None or not tasks:
        return True

    status = service.hostname_list or HostnameListStatus()
    report = await _fetch_list(query_loads, tasks, route.hostnames_from, status.digest)
    if report.error:
        error = f"{mask_url_query(route.hostnames_from)}: {mask_url_query(report.error)[:_MAX_ERROR_LENGTH]}"
        updates = [_ListUpdate(status.digest, error)]
    else:
        updates = [*_plan_updates(store.view(), service_id, report)]

    for update in updates:
        if update == _ListUpdate(status.digest, status.error):
            continue
        if not await commit_with_retry(store, partial(_build_changes, service_id, status, update)):
            return False
        status = _next_status(status, update)
    return True


async def _fetch_list(query_loads: QueryLoads, tasks: Sequence[Task], url: str, digest: str) -> HostnameListReport:
    """Return the first list that a task provides, or else the last error."""
    unanswered = report = HostnameListReport(error="the task's node did not respond")
    for task in tasks:
        request = LoadRequest(hostname_list=HostnameListRequest(task=task.id, url=url, known_digest=digest))
        response = (await query_loads({task.node_id: request})).get(task.node_id)
        report = (response and response.hostname_list) or unanswered
        if not report.error:
            break
    return report


def _plan_updates(view: StoreView, service_id: str, report: HostnameListReport) -> Iterator[_ListUpdate]:
    """Split the changes into commits. Only the last has the digest, so the next poll completes an interrupted one."""
    added, removed = report.added, report.removed
    if report.is_complete:
        stored = {entry.hostname for entry in view.find(ListedHostname, "service", service_id)}
        added = [name for name in report.added if name not in stored]
        removed = sorted(stored.difference(report.added))

    starts = range(0, max(len(added), len(removed), 1), ENTRIES_PER_COMMIT)
    for start in starts:
        part = slice(start, start + ENTRIES_PER_COMMIT)
        digest = report.digest if start == starts[-1] else ""
        yield _ListUpdate(digest, "", tuple(added[part]), tuple(removed[part]), is_bulk=len(added) >= BULK_SIZE)


def _next_status(status: HostnameListStatus, update: _ListUpdate) -> HostnameListStatus:
    return HostnameListStatus(digest=update.digest, error=update.error, generation=status.generation + 1)


def _build_changes(
    service_id: str, expected: HostnameListStatus, update: _ListUpdate, view: StoreView
) -> Iterator[Change]:
    """Yield nothing if the list is no longer the one to which the update applies."""
    service = view.get(Service, service_id)
    if service is None or not find_listing_route(service.spec):
        return
    if (service.hostname_list or HostnameListStatus()) != expected:
        return

    yield PutObject(replace(service, hostname_list=_next_status(expected, update)))
    for name in update.added:
        id = listed_hostname_id(service_id, name)
        if view.get(ListedHostname, id) is None:
            yield PutObject(ListedHostname(id=id, service_id=service_id, hostname=name, is_bulk=update.is_bulk))
    for name in update.removed:
        if entry := view.get(ListedHostname, listed_hostname_id(service_id, name)):
            yield DeleteObject(entry)
