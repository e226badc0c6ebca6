"""Sends one alert while the store is unavailable, which the leader cannot do. It runs on every manager, from its last known state.

1. An outage must last for the receiver's `after` delay, and for MIN_OUTAGE, which excludes elections.
2. It must last for PLANNED_OUTAGE if this manager has not had a working store since it started, or if it began during an upgrade.
3. A manager stays silent if another manager's store works. The leader then reports it as unreachable.
4. A manager marks a receiver as `sending` before it queries the others, and sends only if no other has marked or alerted it. Of two
   concurrent managers, at least one sees the other's mark. Both may withdraw, and then retry after random delays.
5. The outage ends once the store has worked for MIN_OUTAGE. The manager that sent the alert then sends its resolution.

Managers that cannot reach each other may each send the alert. A file records the sent alerts, so that a restart repeats none.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from datetime import timedelta
from pathlib import Path

import msgspec
import structlog
from aiohttp import web
from msgspec.structs import replace

from common.aio.backoff import backoff_delay
from common.aio.timeouts import sleep_aligned
from common.api import http
from common.errors import ShoalError
from common.fs.durable import write_file_atomically
from common.model import SECOND, Alert, Cluster, Receiver
from common.protocol.checkup import ERROR
from common.upgrade_lease import find_active_lease
from manager.context import Context
from manager.controllers.notifications.debounce import is_subscribed
from manager.controllers.notifications.formatting import build_notification
from manager.controllers.notifications.notifier import SendNotification, notification_origin, unseal_destination
from manager.controllers.notifications.outage_peers import OUTAGE_PATH, OutageReport
from manager.findings.finding import QUORUM, Finding
from manager.findings.store import check_store, describe_store_outage
from manager.state.backups.rehearsal import is_rehearsal
from manager.state.stack_policy import PRODUCTION_POLICY

POLL_INTERVAL = 10.0  # seconds, on average
MIN_OUTAGE = 60.0  # seconds
PLANNED_OUTAGE = 600.0  # seconds
RETRY_DELAYS = (10.0, 300.0)  # initial and maximum, in seconds
_OUTAGE = Alert(topic=QUORUM, subject="store", level=ERROR)

QueryManagers = Callable[[], Awaitable[Sequence[OutageReport]]]
log = structlog.get_logger()


class OutageNotifier:
    def __init__(self, context: Context, send: SendNotification, query_managers: QueryManagers, file: Path) -> None:
        self._context = context
        self._send = send
        self._query_managers = query_managers
        self._file = file
        self._has_store = False
        self._has_had_store = False
        self._failing_since: float | None = None  # on the event loop's clock
        self._last_failure = 0.0
        self._is_planned = False
        self._sending = frozenset[str]()
        self._sent: dict[str, Alert] = {}  # by receiver ID
        self._sent_by_others = set[str]()
        self._failed_deliveries = 0
        self._next_delivery = 0.0

    def routes(self) -> list[web.RouteDef]:
        return [web.get(OUTAGE_PATH, self._serve_report)]

    async def _serve_report(self, _: web.Request) -> web.Response:
        return http.json_response(self.report())

    def report(self) -> OutageReport:
        return OutageReport(has_store=self._has_store, sending=self._sending, alerted=self._alerted)

    @property
    def _alerted(self) -> frozenset[str]:
        return frozenset(self._sent.keys() | self._sent_by_others)

    async def run(self) -> None:
        self._sent = await asyncio.to_thread(_load_alerts, self._file)
        while True:
            if self._list_receivers():
                await self._poll()
                await asyncio.sleep(POLL_INTERVAL * random.uniform(0.5, 1.5))
            else:
                await sleep_aligned(POLL_INTERVAL)

    def _list_receivers(self) -> list[Receiver]:
        view = self._context.store.view()
        if is_rehearsal(view):
            return []
        return [each for each in view.all(Receiver) if is_subscribed(each.spec, _OUTAGE, PRODUCTION_POLICY)]

    async def _poll(self) -> None:
        failure = await check_store(self._context)
        now = asyncio.get_running_loop().time()
        self._has_store = failure is None
        if failure is None:
            self._has_had_store = True
            self._failing_since = None
            if now - self._last_failure >= MIN_OUTAGE:
                await self._end_outage()
            return

        self._last_failure = now
        if self._failing_since is None:
            self._failing_since = now
            self._is_planned = not self._has_had_store or self._is_upgrading()
        await self._alert_receivers(failure, now - self._failing_since)

    async def _alert_receivers(self, failure: Finding, duration: float) -> None:
        pending = [each for each in self._list_receivers() if each.id not in self._alerted]
        due = [receiver for receiver in pending if duration >= self._alert_delay(receiver)]
        if not due or self._is_backing_off():
            return

        _, node, now = notification_origin(self._context)
        text = describe_store_outage(failure, node)
        alert = replace(_OUTAGE, text=text, next=failure.remedy, since=now - timedelta(seconds=duration))
        self._sending = frozenset(receiver.id for receiver in due)
        try:
            unclaimed = await self._select_unclaimed(due)
            delivered = await self._deliver([(receiver, alert) for receiver in unclaimed])
            await self._record(self._sent | dict.fromkeys(delivered, alert))
        finally:
            self._sending = frozenset()

    def _is_upgrading(self) -> bool:
        view = self._context.store.view()
        return any(find_active_lease(cluster.spec.labels, view.now) for cluster in view.all(Cluster))

    def _alert_delay(self, receiver: Receiver) -> float:
        minimum = PLANNED_OUTAGE if self._is_planned else MIN_OUTAGE
        return max(minimum, receiver.spec.after / SECOND)

    async def _select_unclaimed(self, receivers: Sequence[Receiver]) -> list[Receiver]:
        reports = await self._query_managers()
        if any(report.has_store for report in reports):
            return []
        self._sent_by_others.update(*(report.alerted for report in reports))
        claimed = self._sent_by_others.union(*(report.sending for report in reports))
        return [receiver for receiver in receivers if receiver.id not in claimed]

    async def _end_outage(self) -> None:
        self._sent_by_others.clear()
        if self._is_backing_off():
            return

        _, node, _ = notification_origin(self._context)
        resolution = f"the store is available again on manager {node}"
        alerted = [receiver for receiver in self._list_receivers() if receiver.id in self._sent]
        resolved = [(each, replace(self._sent[each.id], notified=True, resolution=resolution)) for each in alerted]
        delivered = await self._deliver(resolved)
        await self._record({each.id: self._sent[each.id] for each in alerted if each.id not in delivered})

    def _is_backing_off(self) -> bool:
        return asyncio.get_running_loop().time() < self._next_delivery

    async def _deliver(self, alerts: Sequence[tuple[Receiver, Alert]]) -> list[str]:
        """Return the IDs of the receivers that accepted their alert, and back off if any did not."""
        results = await asyncio.gather(*(self._try_send(receiver, alert) for receiver, alert in alerts))
        if all(results):
            self._failed_deliveries = 0
        else:
            delay = backoff_delay(self._failed_deliveries, *RETRY_DELAYS)
            self._next_delivery = asyncio.get_running_loop().time() + delay
            self._failed_deliveries += 1
        return [receiver.id for (receiver, _), is_accepted in zip(alerts, results, strict=True) if is_accepted]

    async def _try_send(self, receiver: Receiver, alert: Alert) -> bool:
        notification = build_notification(receiver.id, {alert.key: alert}, *notification_origin(self._context))
        try:
            await self._send(receiver.spec.form, unseal_destination(self._context.vault, receiver), notification)
        except ShoalError as error:
            log.warning("failed to report a store outage, retrying", receiver=receiver.spec.name, error=error.message)
            return False
        return True

    async def _record(self, sent: dict[str, Alert]) -> None:
        if sent == self._sent:
            return
        self._sent = sent
        with suppress(OSError):  # a full disk may be the cause of the outage
            await asyncio.to_thread(write_file_atomically, self._file, msgspec.json.encode(sent))


def _load_alerts(file: Path) -> dict[str, Alert]:
    try:
        return msgspec.json.decode(file.read_bytes(), type=dict[str, Alert])
    except (OSError, msgspec.MsgspecError):
        return {}
