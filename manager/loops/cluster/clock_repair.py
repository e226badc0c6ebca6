"""Moves stored times back to the present after a clock that was ahead has been corrected.

Other loops order tasks by these times and start their timeouts from them, so they would otherwise wait until the wrong date. This
loop runs before them, and their timeouts start again. The order of a service's and its tasks' times is preserved.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any

from msgspec.structs import replace

from common.clock import is_in_future
from common.model import (
    EPOCH,
    Cluster,
    Node,
    Preview,
    RegistryBlob,
    RegistryContent,
    RegistryManifest,
    Service,
    Task,
    User,
    VolumePlacement,
    WebCertificate,
)
from manager.loops.base import Requeue
from manager.state.access.user_credentials import limit_login_sessions
from manager.state.field_paths import map_field
from manager.store.base import Change, ObjectChange, PutObject, StoredObject, StoreView

# The times from which something is measured, as attribute paths.
TIMER_FIELDS: dict[type[Any], tuple[str, ...]] = {
    Cluster: ("rebalancing_since", "backup_plan.since"),
    Node: ("updated_at",),
    Service: ("updated_at", "update_status.started_at", "canary_state.since", "canary_state.approval_requested_at"),
    Task: (
        "created_at",
        "ordered_after",
        "rejected_at",
        "updated_at",
        "settled_at",
        "node_wait_started_at",
        "status.timestamp",
        "status.up_since",
    ),
    VolumePlacement: ("created_at", "since"),
    RegistryManifest: ("updated_at", "collection.unneeded_since"),
    RegistryBlob: ("idle_since",),
    RegistryContent: ("updated_at",),
    WebCertificate: ("updated_at", "ordered_at", "listing.unused_since"),
    Preview: ("deployed_at",),
    User: ("updated_at",),
}
_WATCHED_KINDS = {kind.__name__: kind for kind in TIMER_FIELDS if kind is not Task}
_TASKS = "tasks"


class ClockRepairLoop:
    """Keys are "KIND:ID", and "tasks:SERVICE_ID".

    Any manager's clock can date a change, so changed objects are checked. Only the leader creates tasks, so they are checked by
    `start`, which the queue also calls when the clock is set back.
    """

    name = "clock repair"
    serial = False
    kinds = tuple(_WATCHED_KINDS.values())

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return (_key_of(change.object),)

    def start(self, view: StoreView) -> Iterable[str]:
        now = view.now
        misdated_tasks = (
            task for task in view.all(Task) if is_in_future(max(task.created_at, task.status.timestamp), now)
        )
        yield from (f"{_TASKS}:{task.service_id}" for task in misdated_tasks)
        for kind in self.kinds:
            yield from (_key_of(item) for item in view.all(kind) if _is_misdated(item, now))

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        prefix, _, id = key.partition(":")
        subject = view.get(_WATCHED_KINDS.get(prefix, Service), id)
        if subject is None or not (prefix == _TASKS or _is_misdated(subject, view.now)):
            return []
        tasks = view.find(Task, "service", id) if isinstance(subject, Service) else ()
        return [*_redate_objects([subject, *tasks], view.now)]


def _key_of(item: StoredObject) -> str:
    return f"{type(item).__name__}:{item.id}"


def _is_misdated(item: StoredObject, now: datetime) -> bool:
    return any(is_in_future(time, now) for time in _read_times(item).values())


def _redate_objects(objects: Sequence[StoredObject], now: datetime) -> Iterator[PutObject]:
    """Replace all times after `now` with consecutive ones just before it."""
    future = {time for item in objects for time in _read_times(item).values() if time > now}
    latest_first = sorted(future, reverse=True)
    corrections = {time: now - rank * datetime.resolution for rank, time in enumerate(latest_first, start=1)}

    for item in objects:
        corrected = item
        for path, time in _read_times(item).items():
            if time in corrections:
                corrected = map_field(corrected, path, corrections.get)
        if corrected is not item:
            yield PutObject(_reset_deadlines(corrected, now))


def _reset_deadlines(item: StoredObject, now: datetime) -> StoredObject:
    """Correct the deadlines that were computed from the wrong time."""
    if isinstance(item, WebCertificate):
        order = b"" if item.active_records else item.order  # its wait for DNS records is timed too
        return replace(item, retry_at=EPOCH, rate_limited_until=EPOCH, order=order)
    if isinstance(item, User):
        return limit_login_sessions(item, now)
    return item


def _read_times(item: StoredObject) -> Mapping[str, datetime]:
    times = {}
    for path in TIMER_FIELDS[type(item)]:
        value: Any = item
        for name in path.split("."):
            value = value and getattr(value, name)
        if value:
            times[path] = value
    return times
