"""Stores the hostnames that tasks pass on to their successors (worker/agent/containers/slot_hostname.py)."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from common.model import Service, Task
from manager.loops.base import Requeue, TaskEvent
from manager.store.base import Change, ObjectChange, PutObject, StoreView
from manager.store.indices import base_slot_key


class SlotHostnameLoop:
    """Keys are slot keys."""

    name = "hostnames"
    serial = True  # the slots of a service write to the same object
    kinds = (TaskEvent.LIFECYCLE, TaskEvent.PROGRESS)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        task = change.after
        return (base_slot_key(task),) if isinstance(task, Task) and task.status.hostname else ()

    def start(self, view: StoreView) -> Iterable[str]:
        return dict.fromkeys(base_slot_key(task) for task in view.all(Task) if task.status.hostname)

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        tasks = [task for task in view.find(Task, "slot", key) if task.status.hostname]
        if not tasks:
            return []
        newest = max(tasks, key=lambda task: task.created_at)
        service = view.get(Service, newest.service_id)
        if service is None or service.slot_hostnames.get(key) == newest.status.hostname:
            return []
        return [PutObject(replace(service, slot_hostnames={**service.slot_hostnames, key: newest.status.hostname}))]
