"""Sends notifications from the leader when alerts fire and resolve.

Delivery state is kept in the store, so that a new leader neither repeats nor drops notifications. A failed delivery is retried with
exponential backoff. Each retry includes any changes since the previous attempt.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from datetime import datetime
from functools import partial

import msgspec
from msgspec.structs import replace

from common.errors import ShoalError
from common.model import SECOND, Alert, Cluster, Node, Receiver, Task
from common.model.duty import Duty
from common.text_masking import TextMasker
from manager.api.access.private_values import PrivateValues
from manager.context import Context
from manager.controllers.notifications.active_alerts import AlertTracker
from manager.controllers.notifications.announcements import find_next_deploy
from manager.controllers.notifications.debounce import (
    AlertDebouncer,
    debounce_alerts,
    mark_alerts_delivered,
    mark_delivery_failed,
    pending_alerts,
)
from manager.controllers.notifications.destination import NotificationDestination
from manager.controllers.notifications.formatting import Notification, build_notification
from manager.controllers.runner import Controller
from manager.findings.finder import SUBJECT_CLASSES
from manager.findings.finding import NOTICE_TOPICS
from manager.state.cluster_version import do_managers_run_release
from manager.state.lookup import node_name
from manager.state.stack_policy import (
    stack_policy,
)
from manager.state.vault import Vault
from manager.store.base import ObjectChange, PutObject, StoreView
from manager.store.retry import update_object

POLL_INTERVAL = 1.0  # seconds
ROUTE_POLL_INTERVAL = 300.0  # seconds
_ALERTS_KEY, _ROUTES_KEY = "alerts", "routes"

SendNotification = Callable[[str, NotificationDestination, Notification], Awaitable[str]]


def unseal_destination(vault: Vault, receiver: Receiver) -> NotificationDestination:
    """Decrypt a receiver's destination. Raises Unavailable."""
    return msgspec.msgpack.decode(vault.unseal(receiver.id, receiver.sealed), type=NotificationDestination)


class AlertRecorder(Controller):
    """Stores the active alerts on each receiver. It is idle while no receiver exists."""

    name, kinds, max_concurrent = "alerts", (Receiver, Task, *SUBJECT_CLASSES), 2

    def __init__(self, context: Context) -> None:
        self._context = context
        self._store = context.store
        self._tracker: AlertTracker | None = None
        self._debouncers: dict[str, AlertDebouncer] = {}  # by receiver ID

    def start(self, view: StoreView) -> Iterable[str]:
        return _ALERTS_KEY, _ROUTES_KEY

    def keys(self, change: ObjectChange) -> Iterable[str]:
        if self._tracker:
            self._tracker.observe(change)
        return (_ALERTS_KEY, _ROUTES_KEY) if change.before is None and isinstance(change.after, Receiver) else ()

    async def sync(self, key: str) -> float | None:
        if not self._store.view().count(Receiver):
            self._tracker, self._debouncers = None, {}
            return None
        self._tracker = self._tracker or AlertTracker(self._context)
        if key == _ROUTES_KEY:
            await self._tracker.poll_routes()
            return ROUTE_POLL_INTERVAL
        await self._record_alerts(self._tracker)
        return POLL_INTERVAL

    async def _record_alerts(self, tracker: AlertTracker) -> None:
        """Debounce the active alerts for each receiver and commit the result."""
        alerts = tracker.current_alerts()
        view, now = self._store.view(), asyncio.get_running_loop().time()
        for receiver in [*view.all(Receiver)]:
            debouncer = self._debouncers.setdefault(receiver.id, AlertDebouncer())
            stored = debounce_alerts(
                receiver,
                _omit_unsupported_alerts(view, receiver, alerts),
                debouncer,
                tracker.describe_resolution,
                view.now,
                now,
                lambda stack: stack_policy(view, stack),
            )
            if stored != receiver.alerts:
                with suppress(ShoalError):  # retried on the next poll
                    await self._store.commit([PutObject(replace(receiver, alerts=stored))], leading=True)


def _omit_unsupported_alerts(view: StoreView, receiver: Receiver, alerts: Mapping[str, Alert]) -> Mapping[str, Alert]:
    """Omit the new alerts of notices while a manager of 0.8.0 could become the leader, because it would report them as resolved."""
    if do_managers_run_release(view, "0.9.0"):
        return alerts
    return {key: alert for key, alert in alerts.items() if alert.topic not in NOTICE_TOPICS or key in receiver.alerts}


class AlertNotifier(Controller):
    """Sends each receiver's pending alerts in one notification. The keys are receiver IDs."""

    name, kinds, max_concurrent, retry_delays = "notifications", (Receiver,), 16, (5.0, 900.0)
    duty = Duty.NOTIFICATION

    def __init__(self, context: Context, send: SendNotification) -> None:
        self._context = context
        self._store = context.store
        self._send = send
        self._values = PrivateValues(context.store, context.vault)
        self._next_send_time: dict[str, float] = {}  # the receiver's `after` delay separates notifications
        # Alerts that were sent but not yet recorded in the store, so that a failed commit does not resend them.
        self._unrecorded: dict[str, Mapping[str, Alert]] = {}

    def keys(self, change: ObjectChange) -> Iterable[str]:
        before, after = (isinstance(r, Receiver) and pending_alerts(r) for r in (change.before, change.after))
        return (change.object.id,) if after and not before else ()

    async def sync(self, key: str) -> float | None:
        receiver, clock = self._store.view().get(Receiver, key), asyncio.get_running_loop().time
        if receiver is None or not (alerts := pending_alerts(receiver)):
            self._unrecorded.pop(key, None)
            return None
        if key not in self._unrecorded:
            if (remaining := self._next_send_time.get(key, 0.0) - clock()) > 0:
                return remaining
            masked = await self._mask_stored_values(alerts)
            notification = build_notification(key, masked, *notification_origin(self._context))
            await self._send(receiver.spec.form, unseal_destination(self._context.vault, receiver), notification)
            self._unrecorded[key], self._next_send_time[key] = alerts, clock() + receiver.spec.after / SECOND

        def record(current: Receiver) -> Receiver:
            delivered = mark_alerts_delivered(current, self._unrecorded[key])
            if find_next_deploy(self._store.view(), current):  # the error may be its own, so DeployAnnouncer clears it
                delivered = replace(current, alerts=delivered.alerts)
            return replace(delivered, last_success_at=self._store.view().now)

        await update_object(self._store, Receiver, key, record, leading=True)
        del self._unrecorded[key]
        return 0.0  # further alerts may have become pending

    async def _mask_stored_values(self, alerts: Mapping[str, Alert]) -> Mapping[str, Alert]:
        """An error can quote a setting, such as a command that does not exist. Its container's output is already omitted."""
        stacks = {alert.stack for alert in alerts.values() if alert.stack}
        values = await self._values.read(stacks) if stacks else {}
        maskers = {stack: TextMasker(own.stored, own.names) for stack, own in values.items() if stack in stacks}

        masked = {**alerts}
        for key, alert in alerts.items():
            if alert.stack in maskers:
                masked[key] = replace(alert, text=maskers[alert.stack].mask(alert.text))
        return masked

    async def record_failure(self, key: str, message: str) -> None:
        record = partial(mark_delivery_failed, error=message, at=self._store.view().now)
        await update_object(self._store, Receiver, key, record, leading=True)


def notification_origin(context: Context) -> tuple[str, str, datetime]:
    """Return the cluster ID, node name and time to put in a notification."""
    view = context.store.view()
    node = view.get(Node, context.node_id)
    return next((cluster.id for cluster in view.all(Cluster)), ""), node_name(node) if node else "", view.now
