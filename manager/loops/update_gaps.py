"""Times the gap in a backend's stop-first update, so that requests stop waiting for one that is slow or stuck."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from common.clock import pending_deadline
from common.model import Service, Task
from common.model.service import UpdateGap
from manager.loops.base import Requeue, TaskEvent, classify_task_change
from manager.state.backends.hold import MAX_HOLD_TIME, is_backend, is_in_update_gap
from manager.store.base import Change, ObjectChange, PutObject, StoreView


class UpdateGapLoop:
    """Keys are service IDs."""

    name = "update gaps"
    serial = False
    kinds = (Service, TaskEvent.LIFECYCLE, TaskEvent.PROGRESS)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if not isinstance(subject, Task):
            return (subject.id,)
        return (subject.service_id,) if classify_task_change(change) in self.kinds else ()

    def start(self, view: StoreView) -> Iterable[str]:
        return [service.id for service in view.all(Service) if service.update_gap or is_backend(service)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        service = view.get(Service, key)
        if service is None:
            return []

        gap = service.update_gap
        if not is_in_update_gap(view, service):
            return [PutObject(replace(service, update_gap=None))] if gap else []
        if gap is None:
            return [PutObject(replace(service, update_gap=UpdateGap(since=view.now)))]
        if gap.is_overdue:
            return []
        if deadline := pending_deadline(gap.since, MAX_HOLD_TIME, view.now):
            return [Requeue(key, deadline)]
        return [PutObject(replace(service, update_gap=replace(gap, is_overdue=True)))]
