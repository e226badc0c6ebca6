"""Reconciles this node's HAProxy with the desired state from the control plane.

This module decides when to reconcile. worker/proxy/servers.py applies the tasks, and worker/proxy/loader.py everything else.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Protocol

import msgspec
import structlog
from msgspec.structs import replace

from common.aio.supervise import describe_failure, run_with_restarts
from common.aio.timeouts import wait_event
from common.errors import Unavailable
from common.limits import current_limits
from common.model import NodeDescription
from common.protocol.wire import Assignments, ServedHostname, ServiceEndpoint, WebSettings
from worker.network.services.balance import IngressMesh
from worker.network.services.proxy_sockets import HEALTH, ProxySockets
from worker.proxy import isolation
from worker.proxy.accesslog import AccessLog
from worker.proxy.dashboard_socket import ConnectionCallback, DashboardSocket
from worker.proxy.failures.monitor import RequestFailureMonitor
from worker.proxy.failures.task_responses import TaskResponseCounter
from worker.proxy.health import ProxyHealth
from worker.proxy.history.counters import RouteRequestCounters
from worker.proxy.history.notable import NotableRequestLog
from worker.proxy.layout import BACKENDS_FILE, DASHBOARD_HOSTNAME_FILE, NOTABLE_REQUESTS_FILE
from worker.proxy.load import ProxyLoadMonitor
from worker.proxy.loader import ProxyConfigLoader, log_new_route_errors
from worker.proxy.log_records import RequestRecord
from worker.proxy.plan import ProxyConfigPlan, ProxyInputs, is_localhost_only
from worker.proxy.process import HAProxyProcesses
from worker.proxy.saved_setting import SavedSetting
from worker.proxy.servers import ProxyServers
from worker.proxy.sites import ProxySite, TaskWeights, find_held_sites, find_preferred_addresses
from worker.proxy.spare_backends import HAProxyBackendAllocator
from worker.proxy.streams import ProxyStreams
from worker.proxy.traffic import ProxyTraffic
from worker.proxy.version import HAProxyVersion

PORT_RETRY_INTERVAL = 2.0  # seconds between attempts to bind ports that are in use
_RETRY_DELAY = 10.0  # seconds before retrying if HAProxy failed or is not installed
_RESTART_DELAY = 0.1  # seconds before replacing a process that died
_UPDATE_TIMEOUT = 5.0  # seconds that a proxy update may delay stopping a task
_RELOAD_UPDATE_INTERVAL = 1.0  # seconds between task updates during a reload, which can outlast a whole release
_RENEWAL_CHECK_INTERVAL = 3600.0  # seconds between checks for certificates that expire or are not valid yet

log = structlog.get_logger()


class DesiredProxyState(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the proxy's desired state.
    `inputs` is None until a manager has responded since the daemon started. `source_addresses` are this host's addresses on the
    ingress network.
    """

    sites: tuple[ProxySite, ...] = ()
    tasks: TaskWeights = {}
    held: frozenset[str] = frozenset()  # the sites whose requests wait for a task
    preferred: dict[str, set[str]] = {}  # by site, the addresses of the task that gets all requests
    inputs: ProxyInputs | None = None
    source_addresses: tuple[str, ...] = ()
    dashboard_hostname: str = ""

    @property
    def has_hostnames(self) -> bool:
        return bool(self.sites or self.dashboard_hostname)

    @property
    def is_localhost_only(self) -> bool:
        return is_localhost_only(self.sites, self.dashboard_hostname)


class ProxyNetwork(Protocol):
    """Provides the proxy's listening sockets and its access to tasks.

    `ingress_changed` is set when `ingress_mesh` changes, or when `proxy_sockets` gives up a port.
    """

    proxy_sockets: ProxySockets
    ingress_changed: asyncio.Event

    @property
    def ingress_mesh(self) -> IngressMesh | None:
        """Return this host's side of the ingress network, or None if it has not been programmed yet."""

    def describe_port_publisher(self, protocol: str, port: int) -> str:
        """Return the publisher of a port, such as "container web", or "" if there is none."""

    def set_serves_dashboard(self, serves_dashboard: bool) -> None:
        """Block internal networks from the proxy's ports while it serves the dashboard's domain, as for routes."""


class WebProxy:
    """Runs this node's reverse proxy. Call `start_up`, then `run`.

    `directory` is HAProxy's tmpfs, and `ca_dir` is the persistent directory with the local CA. `wait_for_network` returns once `network`
    reflects the assignments received so far. `error` explains why this node does not serve routes on some or all ports.
    `on_health_port` gets the health port on which the proxy listens, or 0, and whether the cluster opens it in firewalls.
    `on_dashboard_connection` gets the connections for the dashboard's domain.
    """

    def __init__(
        self,
        directory: Path,
        ca_dir: Path,
        network: ProxyNetwork,
        wait_for_network: Callable[[], Awaitable[None]],
        access_log: AccessLog,
        on_health_port: Callable[[int, bool], None] = lambda _port, _opens: None,
        on_dashboard_connection: ConnectionCallback = lambda _reader, writer: writer.close(),
    ) -> None:
        self._network = network
        self._wait_for_network = wait_for_network
        self._describe_port_owner = partial(network.describe_port_publisher, "tcp")
        self._access_log = access_log
        self._on_health_port = on_health_port
        self._opens_health_port = False
        self._sockets = network.proxy_sockets
        self._changed = network.ingress_changed
        self.processes = HAProxyProcesses(directory, self._on_process_exit)
        self.counters = RouteRequestCounters(self.processes)
        self.notable_requests = NotableRequestLog(ca_dir / NOTABLE_REQUESTS_FILE)
        self._streams = ProxyStreams(self.processes)
        self.load_monitor = ProxyLoadMonitor(self.processes)
        self.loader = ProxyConfigLoader(
            self.processes, self._sockets, ca_dir, access_log, self.counters, self._streams, self.load_monitor
        )
        self.traffic = ProxyTraffic(self.processes)
        self.failures = RequestFailureMonitor(self.processes)
        self.task_responses = TaskResponseCounter(self.processes, self.failures)
        self.health = ProxyHealth(self.processes, ca_dir, self._changed.set)
        self._dashboard_socket = DashboardSocket(self.processes, on_dashboard_connection)
        self._dashboard_hostname = ""
        self._saved_dashboard_hostname = SavedSetting(ca_dir / DASHBOARD_HOSTNAME_FILE)
        self._servers = ProxyServers(self.processes)
        self._backends = HAProxyBackendAllocator(self.processes.read_json_table(BACKENDS_FILE))
        self._assigned: tuple[list[ServiceEndpoint], ProxyInputs | None] | None = None
        self._listed_hostnames: dict[str, ServedHostname] = {}
        self._site_errors: dict[str, str] = {}  # by route; found while computing sites and task weights
        self._reconcile_delay = _RENEWAL_CHECK_INTERVAL
        self._desired_version = self._reconciled_version = 0  # reconciled includes failed attempts
        self._reconciled = asyncio.Event()
        self.error = ""

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        settings = next(iter(assignments.web.values()), WebSettings())
        inputs = ProxyInputs(settings=settings, certificates=assignments.certificates) if confirmed else None
        assigned = [endpoint for endpoint in assignments.endpoints.values() if endpoint.web], inputs
        if confirmed:
            self.health.port = settings.health_port
            self._opens_health_port = settings.opens_health_port
            self._dashboard_hostname = settings.dashboard_hostname
        if confirmed and assignments.hostnames is not self._listed_hostnames:
            self._listed_hostnames = assignments.hostnames
            self._changed.set()
        if assigned != self._assigned:
            self._assigned = assigned
            self._streams.set_endpoints(assigned[0])
            self._desired_version += 1
            self._changed.set()

    async def wait_applied(self) -> None:
        """Wait until the proxy stops routing to tasks that earlier assignments removed, or until the update has failed."""
        version = self._desired_version
        await self._wait_for_network()
        with suppress(TimeoutError):
            async with asyncio.timeout(_UPDATE_TIMEOUT):
                while self._reconciled_version < version:
                    is_woken = await wait_event(_RELOAD_UPDATE_INTERVAL, self._reconciled)
                    if not is_woken and self.loader.is_reloading:
                        await self._send_tasks_directly(can_tasks_stop=False)
                return
        await self._send_tasks_directly(can_tasks_stop=True)
        self._mark_reconciled(version)

    async def _send_tasks_directly(self, *, can_tasks_stop: bool) -> None:
        """Update the active process's tasks, because a reload is slow or the reconciler is restarting.

        That process still has the removed routes, so their tasks keep serving until they can stop.
        """
        version = self.loader.haproxy_version
        if not (self.processes.pid and version and self._assigned):
            return

        try:
            if desired := self._build_desired(*self._assigned):
                removed = await self._servers.send_tasks(
                    desired.sites, desired.tasks, desired.held, desired.preferred, version
                )
                if can_tasks_stop:
                    await self._servers.disable(removed)
        except Unavailable as error:
            log.warning("failed to update the proxy's tasks", error=error.message)
        except Exception:  # the caller is the manager session, which must outlive any proxy failure
            log.exception("failed to update the proxy's tasks")
        finally:
            self._changed.set()  # the next process needs these tasks too

    def describe(self, node: NodeDescription) -> NodeDescription:
        return replace(
            node,
            proxy_error=self.error,
            health_port_error=self.health.error,
            proxy_listen=self._sockets.config,
            haproxy_version=tuple(self.loader.haproxy_version or ()),
            raw_config_errors=isolation.truncate_errors(self.loader.raw_config_errors),
            route_errors=isolation.truncate_errors(self._site_errors | self.loader.route_errors),
            suspected_routes=self.failures.suspected_routes(),
            routes_at_share=self.load_monitor.routes_at_share,
        )

    async def start_up(self) -> None:
        """Adopt the process, sockets and server state of a previous daemon."""
        self.health.load()
        self._dashboard_hostname = self._dashboard_hostname or self._saved_dashboard_hostname.load()
        await self.notable_requests.load()
        self.loader.listed_hostnames.adopt()
        try:
            await self.processes.adopt_running()
            if self.processes.pid:
                self._sockets.adopt(self.processes.pid)
                self._servers.adopt()
                self.loader.adopt()
                await self.counters.adopt()
                await self.load_monitor.adopt(has_dashboard=bool(self._dashboard_hostname))
        except Exception as error:  # noqa: BLE001 (the daemon must start, whatever state the proxy is in)
            log.warning("failed to adopt the running HAProxy, restarting it", error=str(error))
            self.processes.drain_active()

    async def run(self) -> None:
        """Keep HAProxy running and its ports bound. Failures are retried with backoff and never propagate."""
        async with asyncio.TaskGroup() as group:
            group.create_task(run_with_restarts("web proxy", self._reconcile_forever), name="web proxy")
            group.create_task(
                run_with_restarts("web connections", self._servers.release_removed_tasks), name="web connections"
            )
            group.create_task(run_with_restarts("web streams", self._streams.run), name="web streams")
            read_log = partial(self._access_log.run, self._observe_request)
            group.create_task(run_with_restarts("web access log", read_log), name="web access log")
            group.create_task(run_with_restarts("web failures", self.failures.run), name="web failures")
            group.create_task(run_with_restarts("web counters", self.counters.run), name="web counters")
            group.create_task(run_with_restarts("web load", self.load_monitor.run), name="web load")
            group.create_task(run_with_restarts("web requests", self.notable_requests.run), name="web requests")

    def _observe_request(self, record: RequestRecord) -> None:
        self.failures.observe(record)
        self.task_responses.observe(record)
        self.counters.observe(record)
        self.notable_requests.observe(record, self._access_log.names)

    async def _reconcile_forever(self) -> None:
        while True:
            self._changed.clear()
            version, assigned = self._desired_version, self._assigned
            await self._wait_for_network()
            try:
                if assigned and (desired := self._build_desired(*assigned)):
                    await self._reconcile(desired)
            except Exception as error:
                self._set_error(f"the proxy failed and is restarting: {describe_failure(error)}")
                self.loader.require_reload()  # the process's state is unknown
                raise
            finally:
                self._mark_reconciled(version)
            delay = self._reconcile_delay
            if not await wait_event(delay, self._changed) and delay == _RENEWAL_CHECK_INTERVAL:
                self.loader.invalidate()  # renews expiring certificates

    def _mark_reconciled(self, version: int) -> None:
        self._reconciled_version = max(version, self._reconciled_version)
        self._reconciled.set()
        self._reconciled = asyncio.Event()

    def _build_desired(self, endpoints: list[ServiceEndpoint], inputs: ProxyInputs | None) -> DesiredProxyState | None:
        """Return the desired state, or None if it is not yet known which tasks this node can reach."""
        if (mesh := self._network.ingress_mesh) is None:
            return None
        sites, errors = isolation.build_isolated_sites(endpoints)
        sites = self._backends.assign(sites, forget=inputs is not None)
        self.traffic.set_services(sites, endpoints)
        self.failures.set_sites(sites)
        self.counters.set_sites(sites)
        self.notable_requests.set_sites(sites)
        self._access_log.update_names(sites, endpoints)
        self.task_responses.set_sites(sites, self._access_log.names.tasks)
        tasks, weight_errors = isolation.compute_isolated_weights(sites, endpoints, mesh.can_reach)
        errors = weight_errors | errors
        log_new_route_errors(errors, self._site_errors)
        self._site_errors = errors
        return DesiredProxyState(
            sites=sites,
            tasks=tasks,
            held=find_held_sites(sites, endpoints),
            preferred=find_preferred_addresses(sites, endpoints),
            inputs=inputs,
            source_addresses=mesh.host_addresses,
            dashboard_hostname=self._dashboard_hostname,
        )

    def _on_process_exit(self) -> None:
        """Schedule a restart after an unexpected exit. The delay prevents a tight crash loop."""
        asyncio.get_running_loop().call_later(_RESTART_DELAY, self._changed.set)

    async def _reconcile(self, desired: DesiredProxyState) -> None:
        self._reconcile_delay = _RETRY_DELAY
        await self.health.save_port()
        await self._saved_dashboard_hostname.save(desired.dashboard_hostname)
        self._network.set_serves_dashboard(bool(desired.dashboard_hostname))
        if not desired.has_hostnames and not self.health.port:
            if desired.inputs is not None or not self.processes.pid:
                await self.counters.collect()
                self._tear_down()
        else:
            opened_generation = None
            try:
                version = await self.loader.check_version()
                await self._read_adopted_servers(desired)
                if desired.has_hostnames and desired.is_localhost_only:
                    await self._sockets.refresh_foreign_ports()
                if desired.dashboard_hostname:
                    await self._dashboard_socket.open()
                self._open_sockets(desired)
                is_health_current = not self.health.port or await self.health.publish_state()
                opened_generation = self._sockets.generation
                listen_errors = ", ".join(self._describe_listen_errors())  # now, while the ports have these owners
                update = self._servers.update(desired.sites, desired.tasks, desired.held, desired.preferred, version)
                async with update as in_sync:
                    await self._sync_routes(desired, version, in_sync)
                if desired.inputs and not await self.loader.listed_hostnames.apply_step(self._listed_hostnames):
                    self._changed.set()
                if (
                    self._sockets.conflicts
                    or self._sockets.missing_addresses
                    or self.health.error
                    or not is_health_current
                ):
                    self._reconcile_delay = PORT_RETRY_INTERVAL
                elif self.loader.is_fully_applied or desired.inputs is None:
                    self._reconcile_delay = _RENEWAL_CHECK_INTERVAL
                self._set_error(listen_errors, warn=not desired.is_localhost_only)
            except (Unavailable, OSError) as error:
                # HAProxy cannot start on a socket that a container takes meanwhile. That also triggers the next attempt.
                has_yielded_port = opened_generation not in (None, self._sockets.generation)
                self._set_error(str(error), warn=not has_yielded_port)

    async def _read_adopted_servers(self, desired: DesiredProxyState) -> None:
        """Replace an adopted process that does not respond, but only with one that gets the managers' settings and certificates."""
        try:
            await self._servers.read_adopted_slots()
        except Unavailable:
            if desired.inputs is None:
                self._reconcile_delay = PORT_RETRY_INTERVAL
                raise
            self._servers.clear()
            self.loader.require_reload()

    def _open_sockets(self, desired: DesiredProxyState) -> None:
        if desired.has_hostnames:
            self._sockets.open(self._describe_port_owner, loopback_only=desired.is_localhost_only)
        else:
            self._sockets.shut_down_route_ports()
        if not desired.dashboard_hostname:
            self._dashboard_socket.close()
        self.health.error = self._sockets.open_health_port(self.health.port, self._describe_port_owner)
        self._on_health_port(0 if self.health.error else self.health.port, self._opens_health_port)

    def _tear_down(self) -> None:
        self._open_sockets(DesiredProxyState())
        self.processes.drain_and_delete_files()
        self._servers.clear()
        self.loader.clear()
        self._reconcile_delay = _RENEWAL_CHECK_INTERVAL
        self._set_error("")

    async def _sync_routes(self, desired: DesiredProxyState, version: HAProxyVersion, in_sync: bool) -> None:
        if desired.inputs is None and self.processes.pid:
            return  # keep the existing configuration until a manager responds
        inputs = desired.inputs or ProxyInputs(settings=WebSettings(dashboard_hostname=desired.dashboard_hostname))
        plan = self._build_plan(desired, inputs, version)
        await self.load_monitor.set_sites(desired.sites, has_dashboard=bool(desired.dashboard_hostname))
        await self.loader.apply(plan, inputs, self._servers.slots, has_current_servers=in_sync)

    def _build_plan(self, desired: DesiredProxyState, inputs: ProxyInputs, version: HAProxyVersion) -> ProxyConfigPlan:
        servers: dict[str, list[str]] = {}
        for site, name in sorted(self._servers.slots):
            servers.setdefault(site, []).append(name)
        return ProxyConfigPlan(
            sites=desired.sites,
            servers=servers,
            spare=self._backends.spare_sites(),
            sources=desired.source_addresses,
            settings=inputs.settings,
            http_sockets=self._sockets.count("PLAIN"),
            tls_sockets=self._sockets.count("SECURE"),
            health_sockets=self._sockets.count(HEALTH),
            access_log=self._access_log.logs_all_requests,
            listen=self._sockets.config,
            max_header_size=current_limits().web_headers << 10,
            haproxy_version=version,
        )

    def _describe_listen_errors(self) -> Iterator[str]:
        for port in sorted(self._sockets.conflicts):
            if owner := self._describe_port_owner(port):
                yield f"port {port} is in use by {owner}"
            else:
                yield self._sockets.describe_foreign_port(port) or f"port {port} is in use by another process"
        for address in sorted(self._sockets.missing_addresses):
            yield f"the node does not have the address {address} from --web-addresses"

    def _set_error(self, error: str, *, warn: bool = True) -> None:
        if warn and error and error != self.error:
            log.warning("proxy cannot serve routes on this node", error=error)
        self.error = error
