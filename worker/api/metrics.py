"""`GET /metrics`: this node's numbers for Prometheus, with those of its manager where it has one.

On the UNIX socket and, by a client's certificate, over TCP, as everything of this API.
"""

from __future__ import annotations

import asyncio
import os
from collections import Counter
from collections.abc import Callable

from aiohttp import web

from common.errors import ShoalError
from common.http import REFUSED
from common.metrics import CONTENT_TYPE, Page
from worker.api import container_metrics, web_metrics
from worker.membership.manager import Manager
from worker.membership.membership import Membership
from worker.membership.own_certificates import own_certificates, served
from worker.node.node import Engine
from worker.session.measures import Measures

OF_THE_MANAGER = "/shoal/v1/metrics"
# Told also where there are none: no alert would fire at what is missing.
STATES = {"running": 0, "paused": 0, "exited": 0}
PATIENCE = 5.0  # seconds that the manager may take: a scrape is not to wait for one that hangs

More = Callable[[], bytes]


def _nothing() -> bytes:
    return b""


class Metrics:
    def __init__(
        self, engine: Engine, manager: Manager, membership: Membership, measures: Measures, more: More = _nothing
    ) -> None:
        """`more`: pages of other parts of the daemon."""
        self._engine = engine
        self._manager = manager
        self._membership = membership
        self._measures = measures
        self._more = more
        self._server = served(engine.settings.tls_cert)

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/metrics", self.show, allow_head=False)]

    async def show(self, request: web.Request) -> web.Response:
        page = Page("shoal_worker_")
        self._session(page)
        self._engine_numbers(page)
        self._certificates(page)
        refused = [((str(status),), count) for status, count in request.app[REFUSED].items()]
        page.counters(
            "requests_refused", "API requests that were answered by an error, by HTTP status", ("status",), refused
        )
        page.process()
        text = b""
        if self._membership.manages:
            text = await self._of_the_manager()
            page.gauge("manager_up", "1 where this node's manager answers", bool(text))
        containers, addresses = await container_metrics.page(self._engine), await web_metrics.page(self._engine)
        body = page.text() + containers.text() + addresses.text() + self._more() + text
        return web.Response(body=body, headers={"Content-Type": CONTENT_TYPE})

    async def _of_the_manager(self) -> bytes:
        try:
            async with asyncio.timeout(PATIENCE):
                return await self._manager.ask("GET", OF_THE_MANAGER, wait=False)
        except (ShoalError, TimeoutError):
            return b""

    def _session(self, page: Page) -> None:
        measures = self._measures
        page.gauge("session_up", "1 while this worker has a session with a manager", measures.connected)
        page.counters("sessions", "Sessions that began", (), [((), measures.sessions)])
        labels = ("kind", "outcome")
        page.counters("actions", "What was done for tasks", labels, measures.actions.items())
        page.histograms("action_seconds", "How long that took", "kind", measures.spent)

    def _engine_numbers(self, page: Page) -> None:
        states = Counter(container.state.status for container in self._engine.containers.list())
        page.gauges("containers", "Containers by state", "state", STATES | states)
        page.gauge("images", "Images", self._engine.images.count())
        counts = self._engine.networks.doctor
        repairs = [((kind,), count) for kind, count in counts.repairs.items()]
        page.counters("network_repairs", "Differences of the kernel's network that were put right", ("check",), repairs)
        page.counters("network_looks", "Looks at the kernel's network", (), [((), counts.looks)])
        page.gauge("network_differences", "Differences that could not be put right", counts.left)
        disk = os.statvfs(self._engine.settings.root)
        page.gauge("disk_bytes", "Size of the disk that holds the root folder", disk.f_blocks * disk.f_frsize)
        page.gauge("disk_free_bytes", "What is free of it", disk.f_bavail * disk.f_frsize)

    def _certificates(self, page: Page) -> None:
        """Those that this node lives by."""
        found = own_certificates(self._membership.identity, self._server)
        begin = {name: one.not_before for name, one in found.items()}
        end = {name: one.not_after for name, one in found.items()}
        page.gauges("certificate_not_before_seconds", "When the certificate begins, Unix time", "certificate", begin)
        page.gauges("certificate_not_after_seconds", "When the certificate ends, Unix time", "certificate", end)


def routes(
    engine: Engine, manager: Manager, membership: Membership, measures: Measures, more: More = _nothing
) -> list[web.RouteDef]:
    return Metrics(engine, manager, membership, measures, more).routes()
