"""Serves `GET /metrics`: this node's Prometheus metrics, including its manager's if it has one.

Like the rest of the API, it is available on the UNIX socket and, with client authentication, over TCP.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

from aiohttp import web

from common.api.http import ERROR_COUNTS
from common.api.metrics import CONTENT_TYPE, MetricsPage
from common.errors import ShoalError
from common.settings import DaemonSettings
from worker.agent.metrics import SessionMetrics
from worker.api.metrics import container_metrics, web_metrics
from worker.disk.pressure import DiskPressureMonitor
from worker.engine.containers import ContainerManager
from worker.images.store import LocalImageStore
from worker.membership.manager_api import LocalManagerClient
from worker.membership.membership import NodeMembership
from worker.membership.node_certificates import collect_node_certificates, load_server_certificate
from worker.network.assembly.networks import LocalNetworkManager
from worker.proxy.proxy import WebProxy
from worker.runtime.conmon import ConmonRuntime
from worker.volumes.pool.space import measure_filesystem, measure_root_filesystem

MANAGER_METRICS_PATH = "/shoal/v1/metrics"
# Always reported, even at zero, because alerts do not fire on missing series.
DEFAULT_STATE_COUNTS = {"running": 0, "paused": 0, "exited": 0}
MANAGER_SCRAPE_TIMEOUT = 5.0  # seconds; a hung manager must not block the scrape


@dataclass(eq=False)
class MetricsEndpoint:
    settings: DaemonSettings
    runtime: ConmonRuntime
    images: LocalImageStore
    networks: LocalNetworkManager
    proxy: WebProxy
    containers: ContainerManager
    manager: LocalManagerClient
    membership: NodeMembership
    session_metrics: SessionMetrics
    disk_monitor: DiskPressureMonitor
    render_volume_metrics: Callable[[], bytes]

    def __post_init__(self) -> None:
        self._server_certificate = load_server_certificate(self.settings.tls_cert)

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/metrics", self.scrape, allow_head=False)]

    async def scrape(self, request: web.Request) -> web.Response:
        page = MetricsPage("shoal_worker_")
        self._add_session_metrics(page)
        self._add_engine_metrics(page)
        self._add_certificate_metrics(page)
        refused = [((str(status),), count) for status, count in request.app[ERROR_COUNTS].items()]
        page.add_counters(
            "requests_refused", "API requests that returned an error, by HTTP status", ("status",), refused
        )
        page.add_process_metrics()
        manager_metrics = b""
        if self.membership.runs_manager:
            manager_metrics = await self._fetch_manager_metrics()
            page.add_gauge(
                "manager_up", "Whether this node's manager is responding (1) or not (0)", bool(manager_metrics)
            )
        containers = await container_metrics.collect_container_metrics(self.runtime, self.networks, self.containers)
        web_page = await web_metrics.collect_web_metrics(self.proxy)
        body = page.render() + containers.render() + web_page.render() + self.render_volume_metrics() + manager_metrics
        return web.Response(body=body, headers={"Content-Type": CONTENT_TYPE})

    async def _fetch_manager_metrics(self) -> bytes:
        try:
            async with asyncio.timeout(MANAGER_SCRAPE_TIMEOUT):
                return await self.manager.call("GET", MANAGER_METRICS_PATH, wait=False)
        except (ShoalError, TimeoutError):
            return b""

    def _add_session_metrics(self, page: MetricsPage) -> None:
        metrics = self.session_metrics
        page.add_gauge(
            "session_up", "Whether this worker has a session with a manager (1) or not (0)", metrics.connected
        )
        page.add_counters("sessions", "Manager sessions established", (), [((), metrics.sessions)])
        labels = ("kind", "outcome")
        page.add_counters("actions", "Task actions executed, by kind and outcome", labels, metrics.actions.items())
        page.add_histograms("action_seconds", "Duration of task actions in seconds", "kind", metrics.durations)

    def _add_engine_metrics(self, page: MetricsPage) -> None:
        states = Counter(container.state.status for container in self.containers.list())
        page.add_gauges("containers", "Containers by state", "state", DEFAULT_STATE_COUNTS | states)
        page.add_gauge("images", "Images", self.images.count())
        counts = self.networks.doctor
        repairs = [((kind,), count) for kind, count in counts.repairs.items()]
        page.add_counters(
            "network_repairs",
            "Differences from the desired kernel network state that were repaired",
            ("check",),
            repairs,
        )
        page.add_counters("network_looks", "Checks of the kernel network state", (), [((), counts.comparison_count)])
        page.add_gauge(
            "network_differences",
            "Differences from the desired kernel network state that could not be repaired",
            counts.unrepaired_count,
        )
        disk = measure_root_filesystem(self.settings.root)
        page.add_gauge(
            "disk_bytes",
            "Size of the file system that holds the root directory, in bytes",
            disk.f_blocks * disk.f_frsize,
        )
        page.add_gauge(
            "disk_free_bytes",
            "Free space on the file system that holds the root directory, in bytes",
            disk.f_bavail * disk.f_frsize,
        )
        volumes_dir = self.settings.root / "volumes"
        volume_disk = measure_filesystem(volumes_dir) if volumes_dir.is_mount() else disk
        page.add_gauge(
            "volume_disk_bytes",
            "Size of the file system that holds the volumes, in bytes",
            volume_disk.f_blocks * volume_disk.f_frsize,
        )
        page.add_gauge(
            "volume_disk_free_bytes",
            "Free space for volumes, including the space by which a pool file can grow, in bytes",
            volume_disk.f_bavail * volume_disk.f_frsize,
        )
        page.add_gauge(
            "disk_pressure", "Whether the node is under disk pressure (1) or not (0)", self.disk_monitor.has_pressure
        )

    def _add_certificate_metrics(self, page: MetricsPage) -> None:
        certs = collect_node_certificates(self.membership.identity, self._server_certificate)
        starts = {name: cert.not_before for name, cert in certs.items()}
        expiries = {name: cert.not_after for name, cert in certs.items()}
        page.add_gauges(
            "certificate_not_before_seconds",
            "Start of the certificate's validity period, in Unix time",
            "certificate",
            starts,
        )
        page.add_gauges(
            "certificate_not_after_seconds", "Expiration of the certificate, in Unix time", "certificate", expiries
        )
