"""Finds the revisions and commits that a stack's services run, which differ from the last deploy's until that succeeds."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from common.api.response_values import optional_struct_json
from common.model import Revision, Service, Stack, Task, TaskState
from common.model.stack import ROLLED_BACK, STABLE, RevisionSource, ServiceProgress
from common.responses.stacks import ServingJson, SourceJson
from manager.stacks.history.deploy_history import find_latest_deploy
from manager.state.progress_lookup import (
    find_running_revision,
    find_version_revision,
    is_migration,
    progress_in_revision,
)
from manager.state.tasks.slots import should_task_run
from manager.store.base import StoreView


def describe_serving(view: StoreView, stack: Stack) -> list[ServingJson]:
    """Return each `Revision` that serves, oldest first, once for each `Source` with its `Services`."""
    running: list[tuple[Revision, str]] = []
    for key, service, progress in _list_servers(view, stack):
        if not service.stopped:
            running += [(revision, key) for revision in _find_service_revisions(view, stack, service, progress)]

    groups: dict[tuple[int, RevisionSource | None], list[str]] = {}
    for revision, keys in _group_by_oldest_revision(running):
        for key in sorted(keys):
            groups.setdefault((revision.number, _find_service_source(stack, revision, key)), []).append(key)
    return [
        {"Revision": number, "Source": optional_struct_json(source, SourceJson), "Services": names}
        for (number, source), names in groups.items()
    ]


def find_service_sources(view: StoreView, stack: Stack) -> dict[str, RevisionSource | None]:
    """Return the commit that is in effect for each service, except for migrations."""
    groups = _group_running_services(view, stack)
    return {key: _find_service_source(stack, revision, key) for revision, keys in groups for key in keys}


def find_running_source(view: StoreView, stack: Stack, keys: Collection[str]) -> RevisionSource | None:
    """Return the newest commit that is in effect for these services, or for the stack if they are all migrations."""
    groups = _group_running_services(view, stack)
    for revision, members in reversed(groups):
        if not members.isdisjoint(keys):
            return revision.source
    newest = groups[-1][0] if groups else stack.current_revision
    return newest.source


def _find_service_source(stack: Stack, revision: Revision, key: str) -> RevisionSource | None:
    return revision.service_sources.get(key, find_latest_deploy(stack, revision).source)


def _group_running_services(view: StoreView, stack: Stack) -> list[tuple[Revision, set[str]]]:
    running = [(_find_source_revision(stack, service), key) for key, service, _ in _list_servers(view, stack)]
    return _group_by_oldest_revision(running)


def _list_servers(view: StoreView, stack: Stack) -> Iterator[tuple[str, Service, ServiceProgress]]:
    for key, progress in stack.current_revision.progress.items():
        service = view.get(Service, progress.service_id)
        if service and not is_migration(progress):
            yield key, service, progress


def _group_by_oldest_revision(running: list[tuple[Revision, str]]) -> list[tuple[Revision, set[str]]]:
    """Group service keys so that a database which a failed deploy left unchanged does not make that commit appear to serve."""
    groups: list[tuple[Revision, set[str]]] = []
    for revision, key in sorted(running, key=lambda pair: pair[0].number):
        for oldest, keys in groups:
            if oldest.number == revision.number or _has_same_version(oldest, revision, key):
                keys.add(key)
                break
        else:
            groups.append((revision, {key}))
    return groups


def _find_service_revisions(
    view: StoreView, stack: Stack, service: Service, progress: ServiceProgress
) -> list[Revision]:
    if progress.state in (STABLE, ROLLED_BACK):
        return [_find_source_revision(stack, service)]
    tasks = filter(should_task_run, view.find(Task, "service", service.id))
    versions = {task.spec_version.index for task in tasks if task.status.state is TaskState.RUNNING}
    return [find_version_revision(stack, service, version) for version in versions]


def _find_source_revision(stack: Stack, service: Service) -> Revision:
    """Return the running revision. If a rename was rolled back, that has the service under its former name."""
    running = find_running_revision(stack, service)
    progress = progress_in_revision(running, service)
    if progress is None or progress.state != ROLLED_BACK:
        return running
    for revision in reversed(stack.revisions):
        former = (each for key, each in revision.progress.items() if key not in running.progress)
        if any(each.state == STABLE or each.was_ready for each in former):
            return revision
    return running


def _has_same_version(first: Revision, second: Revision, key: str) -> bool:
    old = first.progress.get(key)
    new = second.progress.get(key)
    if old is None or new is None or old.state == ROLLED_BACK:
        return False
    return old.service_id == new.service_id and old.spec_version == new.spec_version
