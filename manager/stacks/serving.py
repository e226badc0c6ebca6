"""Finds the revisions and commits that a stack's services run, which differ from the last deploy's until that succeeds."""

from __future__ import annotations

from typing import Any

from common.model import Revision, Service, Stack, Task, TaskState
from common.model.stack import ROLLED_BACK, STABLE, ServiceProgress
from manager.stacks.deploy_history import find_latest_deploy
from manager.state.progress_lookup import find_running_revision, find_version_revision, is_migration
from manager.state.slots import should_task_run
from manager.store.base import StoreView


def describe_serving(view: StoreView, stack: Stack) -> list[dict[str, Any]]:
    """Return each `Revision` that serves, oldest first, with its `Source` and `Services`."""
    running: list[tuple[Revision, str]] = []
    for key, progress in stack.current_revision.progress.items():
        service = view.get(Service, progress.service_id)
        if service and not service.stopped and not is_migration(progress):
            running += [(revision, key) for revision in _find_service_revisions(view, stack, service, progress)]

    # A database that a failed deploy left unchanged must not make the failed commit appear to serve.
    serving: dict[int, Revision] = {}
    services: dict[int, set[str]] = {}
    for revision, key in sorted(running, key=lambda pair: pair[0].number):
        oldest = next((each for each in serving.values() if _has_same_version(each, revision, key)), revision)
        serving[oldest.number] = oldest
        services.setdefault(oldest.number, set()).add(key)
    return [
        {"Revision": number, "Source": find_latest_deploy(stack, revision).source, "Services": sorted(services[number])}
        for number, revision in serving.items()
    ]


def _find_service_revisions(
    view: StoreView, stack: Stack, service: Service, progress: ServiceProgress
) -> list[Revision]:
    if progress.state in (STABLE, ROLLED_BACK):
        return [find_running_revision(stack, service)]
    tasks = filter(should_task_run, view.find(Task, "service", service.id))
    versions = {task.spec_version.index for task in tasks if task.status.state is TaskState.RUNNING}
    return [find_version_revision(stack, service, version) for version in versions]


def _has_same_version(first: Revision, second: Revision, key: str) -> bool:
    old = first.progress.get(key)
    new = second.progress.get(key)
    if old is None or new is None or old.state == ROLLED_BACK:
        return False
    return old.service_id == new.service_id and old.spec_version == new.spec_version
