"""Sends notifications from the leader when alerts fire and resolve.

Delivery state is kept in the store, so that a new leader neither repeats nor drops notifications. A failed delivery is retried
with exponential backoff and includes any changes since the previous attempt.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from datetime import datetime
from functools import partial

import msgspec
import structlog
from msgspec.structs import replace

from common.aio.backoff import backoff_delay
from common.errors import ShoalError, VersionConflict
from common.model import SECOND, Alert, Cluster, Node, Receiver
from manager.api.context import Context
from manager.controllers.notifications.active_alerts import AlertTracker
from manager.controllers.notifications.alert_rules import resolution_message
from manager.controllers.notifications.debounce import (
    AlertDebouncer,
    debounce_alerts,
    mark_delivered,
    mark_delivery_failed,
    pending_alerts,
)
from manager.controllers.notifications.delivery import send_notification
from manager.controllers.notifications.destination import Destination
from manager.controllers.notifications.formatting import Notification, build_notification
from manager.state.lookup import node_name
from manager.state.vault import Vault
from manager.store.base import Put

POLL_INTERVAL = 1.0  # seconds
MIN_RETRY_DELAY, MAX_RETRY_DELAY = 5.0, 900.0  # seconds

SendNotification = Callable[[str, Destination, Notification], Awaitable[str]]
log = structlog.get_logger()


def unseal_destination(vault: Vault, receiver: Receiver) -> Destination:
    """Decrypt a receiver's destination. Raises Unavailable."""
    return msgspec.msgpack.decode(vault.unseal(receiver.id, receiver.sealed), type=Destination)


class Notifier:
    """Notifies receivers while this manager is the leader. `run()` runs for the lifetime of the manager."""

    def __init__(
        self, context: Context, send: SendNotification = send_notification, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._context = context
        self._store = context.store
        self._send = send
        self._clock = clock
        self._debouncers: dict[str, AlertDebouncer] = {}
        self._next_send_time: dict[str, float] = {}  # by receiver ID
        self._failures: dict[str, int] = {}

    async def run(self) -> None:
        while True:
            await self._wait_for_receiver()
            await self._store.wait_for_leadership(True)
            await self._run_as_leader()

    async def _wait_for_receiver(self) -> None:
        events = self._store.watch()
        while not self._store.view().count(Receiver):
            await anext(events)

    async def _run_as_leader(self) -> None:
        """Track alerts and send notifications while this manager is the leader and a receiver exists."""
        for state in (self._debouncers, self._next_send_time, self._failures):
            state.clear()
        tracker = AlertTracker(self._context)
        async with asyncio.TaskGroup() as group:
            watchers = [group.create_task(tracker.watch_store()), group.create_task(tracker.poll_nodes())]
            running: dict[str, asyncio.Task[None]] = {}
            while self._store.is_leader() and (receivers := [*self._store.view().all(Receiver)]):
                await self.record_alerts(receivers, tracker)
                running = {id: task for id, task in running.items() if not task.done()}
                for receiver in self._store.view().all(Receiver):
                    if receiver.id not in running and self._is_due(receiver):
                        running[receiver.id] = group.create_task(self.notify(receiver), name="notify receiver")
                await asyncio.sleep(POLL_INTERVAL)
            for task in (*watchers, *running.values()):
                task.cancel()

    async def record_alerts(self, receivers: list[Receiver], tracker: AlertTracker) -> None:
        """Debounce the active alerts for each receiver and commit the result."""
        alerts, reporting, view, now = (
            tracker.current_alerts(),
            tracker.reporting_nodes(),
            self._store.view(),
            self._clock(),
        )
        for receiver in receivers:
            debouncer = self._debouncers.setdefault(receiver.id, AlertDebouncer())
            stored = debounce_alerts(
                receiver, alerts, debouncer, lambda alert: resolution_message(view, alert, reporting), view.now, now
            )
            if stored != receiver.alerts:
                with suppress(ShoalError):  # retried on the next poll
                    await self._store.commit([Put(replace(receiver, alerts=stored))], leading=True)

    def _is_due(self, receiver: Receiver) -> bool:
        return bool(pending_alerts(receiver)) and self._clock() >= self._next_send_time.get(receiver.id, 0.0)

    async def notify(self, receiver: Receiver) -> None:
        """Send all pending alerts in one notification. After a success, the next one waits for the receiver's `after` delay."""
        alerts, failure = pending_alerts(receiver), ""
        try:
            await self._send(
                receiver.spec.form,
                unseal_destination(self._context.vault, receiver),
                self._build_notification(receiver, alerts),
            )
        except ShoalError as error:
            failure = error.message
        failures = self._failures[receiver.id] = self._failures.get(receiver.id, 0) + 1 if failure else 0
        delay = (
            backoff_delay(failures - 1, MIN_RETRY_DELAY, MAX_RETRY_DELAY) if failure else receiver.spec.after / SECOND
        )
        self._next_send_time[receiver.id] = self._clock() + delay
        if failure and failure != receiver.error:
            log.warning("failed to deliver notification", receiver=receiver.spec.name, reason=failure)
        await self._update_receiver(
            receiver.id,
            partial(mark_delivery_failed, error=failure, at=self._store.view().now)
            if failure
            else partial(mark_delivered, delivered=alerts),
        )

    async def _update_receiver(self, id: str, change: Callable[[Receiver], Receiver]) -> None:
        """Commit a delivery result, retrying on errors. If it is lost, the next leader resends the notification with the same ID."""
        while (current := self._store.view().get(Receiver, id)) is not None and (updated := change(current)) != current:
            try:
                await self._store.commit([Put(updated)], leading=True)
            except VersionConflict:
                continue
            except ShoalError as error:
                log.warning("failed to record notification delivery", reason=error.message)
                await asyncio.sleep(POLL_INTERVAL)

    def _build_notification(self, receiver: Receiver, alerts: Mapping[str, Alert]) -> Notification:
        return build_notification(receiver.id, alerts, *notification_origin(self._context))


def notification_origin(context: Context) -> tuple[str, str, datetime]:
    """Return the cluster ID, node name and time to put in a notification."""
    view = context.store.view()
    node = view.get(Node, context.node_id)
    return next((cluster.id for cluster in view.all(Cluster)), ""), node_name(node) if node else "", view.now
