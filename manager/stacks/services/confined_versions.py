"""Keeps a deploy user's code out of a sidecar group to which an admin's deploy adds a setting that the role forbids.

An update normally keeps the earlier version running until the new one works. Here it would run next to that setting meanwhile.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from common.auth import caller
from common.auth.caller import DEPLOY
from common.model import Service, Task
from common.model.stop_reason import StopReason
from manager.state.services.stable_version import without_fallback
from manager.state.tasks.sidecars import list_live_tasks
from manager.state.tasks.slots import NOT_UNBLOCKED, shut_down_task
from manager.state.tasks.specs import is_same_task_template, task_spec
from manager.store.base import PutObject, StoreView
from manager.validation.admission import release_from_confinement
from manager.validation.sidecars import find_group_violations, list_confined_versions


def retire_confined_versions(view: StoreView, planned: StoreView, stack: str) -> Iterator[PutObject]:
    """Yield the services and tasks that must change in addition to the `planned` state."""
    if caller.current_caller().role == DEPLOY:
        return
    for before in view.find(Service, "stack", stack):
        service = planned.get(Service, before.id)
        if service and _gains_access(view, planned, before):
            yield from _retire(planned, service)


def _gains_access(view: StoreView, planned: StoreView, service: Service) -> bool:
    versions = list_confined_versions(view, service)
    return any(find_group_violations(planned, each) and not find_group_violations(view, each) for each in versions)


def _retire(planned: StoreView, service: Service) -> Iterator[PutObject]:
    """Leave only the current version. It is the admin's even if it is unchanged, because admission rejects any other."""
    retired = release_from_confinement(service)
    outdated = [task for task in list_live_tasks(planned, service) if _is_outdated(planned, service, task)]
    if outdated or service.fallback:
        retired = replace(without_fallback(retired), canary_state=None, unblocked_generation=NOT_UNBLOCKED)
    yield PutObject(retired)
    yield from (shut_down_task(task, StopReason.UPDATE) for task in outdated)


def _is_outdated(planned: StoreView, service: Service, task: Task) -> bool:
    template = task_spec(planned, task)
    return template is None or not is_same_task_template(template, service.spec.task_template)
