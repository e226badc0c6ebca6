"""Calls each heartbeat receiver's URL from the leader, so that a monitor outside the cluster can report when the calls stop."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from datetime import datetime

from msgspec.structs import replace

from common.model import EPOCH, Receiver
from common.model.duty import Duty
from common.model.receiver import HEARTBEAT
from manager.context import Context
from manager.controllers.notifications.debounce import clear_delivery_error, mark_delivery_failed
from manager.controllers.notifications.destination import NotificationDestination
from manager.controllers.notifications.notifier import unseal_destination
from manager.controllers.runner import Controller
from manager.findings.store import check_store
from manager.store.base import ObjectChange
from manager.store.retry import update_object

HEARTBEAT_INTERVAL = 60.0  # seconds
RETRY_DELAY = 15.0  # seconds; healthchecks.io accepts five calls per minute

SendHeartbeat = Callable[[NotificationDestination], Awaitable[str]]


class HeartbeatSender(Controller):
    """Sends a heartbeat every minute while the store works. Only failures and recoveries are stored. The keys are receiver IDs."""

    name, kinds, max_concurrent = "heartbeat receivers", (Receiver,), 16
    retry_delays = (RETRY_DELAY, HEARTBEAT_INTERVAL)
    duty = Duty.NOTIFICATION

    def __init__(self, context: Context, send: SendHeartbeat) -> None:
        self._context = context
        self._store = context.store
        self._send = send
        self._last_success_at: dict[str, datetime] = {}

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return (change.object.id,) if change.before is None else ()

    async def sync(self, key: str) -> float | None:
        receiver = self._store.view().get(Receiver, key)
        if receiver is None or receiver.spec.form != HEARTBEAT:
            self._last_success_at.pop(key, None)
            return None

        clock = asyncio.get_running_loop().time
        next_call = clock() + HEARTBEAT_INTERVAL
        if await check_store(self._context):  # a leader can outlast its quorum, and keeps its role if etcd is full
            return RETRY_DELAY

        await self._send(unseal_destination(self._context.vault, receiver))
        self._last_success_at[key] = self._store.view().now
        if receiver.error:
            await update_object(self._store, Receiver, key, clear_delivery_error, leading=True)
        return max(0.0, next_call - clock())

    async def record_failure(self, key: str, message: str) -> None:
        def record(receiver: Receiver) -> Receiver:
            failed = mark_delivery_failed(receiver, message, self._store.view().now)
            return replace(failed, last_success_at=self._last_success_at.get(key, EPOCH))

        await update_object(self._store, Receiver, key, record, leading=True)
