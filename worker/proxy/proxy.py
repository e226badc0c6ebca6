"""Reconciles this node's HAProxy with the desired state from the control plane.

Tasks, routes and certificates are updated in the running process, and other changes start a new one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, suppress
from functools import cached_property, partial
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

import msgspec
import structlog
from msgspec.structs import replace

from common.aio.supervise import describe_failure, run_with_restarts
from common.aio.timeouts import wait_event
from common.errors import Unavailable
from common.limits import current_limits
from common.model import Certificate, NodeDescription
from common.protocol.wire import Assignments, ServiceEndpoint, WebSettings
from worker.network.services.balance import IngressMesh
from worker.network.services.proxy_sockets import ProxySockets
from worker.proxy import isolation
from worker.proxy.accesslog import LOG_FD_VARIABLE, AccessLog
from worker.proxy.backends import haproxy_add_server_commands
from worker.proxy.configuration import (
    config_fingerprint,
    read_config_fingerprint,
    render_haproxy_files,
    render_haproxy_maps,
)
from worker.proxy.hot_update import apply_hot_update
from worker.proxy.layout import BACKENDS_FILE, CONFIG_FILE, DISABLED_ROUTES_FILE, RAW_ERRORS_FILE, certificate_path
from worker.proxy.plan import ProxyConfigPlan, ProxyInputs, is_localhost_only, tls_hostnames
from worker.proxy.process import HAProxyProcesses
from worker.proxy.runtime_api import BACKEND_STATS
from worker.proxy.sites import ProxySite, TaskWeights
from worker.proxy.slots import ServerSlots, assign_server_slots, removed_route_slots, server_slot_update_commands
from worker.proxy.spare_backends import HAProxyBackendAllocator
from worker.proxy.version import FULL_SUPPORT_VERSION, check_haproxy_version

if TYPE_CHECKING:
    from worker.proxy.local_ca import LocalCA

PORT_RETRY_INTERVAL = 2.0  # seconds between attempts to bind ports that are in use
_RETRY_DELAY = 10.0  # seconds before retrying if HAProxy failed or is not installed
_RESTART_DELAY = 0.1  # seconds before replacing a process that died
_UPDATE_TIMEOUT = 5.0  # seconds that a proxy update may delay stopping a task
_RENEWAL_CHECK_INTERVAL = 86400.0  # seconds between checks for expiring certificates

log = structlog.get_logger()


class DesiredProxyState(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the proxy's desired state.
    `inputs` is None until a manager has responded since the daemon started. `source_addresses` are this host's addresses on the
    ingress network.
    """

    sites: tuple[ProxySite, ...] = ()
    tasks: TaskWeights = {}
    inputs: ProxyInputs | None = None
    source_addresses: tuple[str, ...] = ()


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


class WebProxy:
    """Runs this node's reverse proxy. Call `start_up`, then `run`.

    `directory` is HAProxy's tmpfs, and `ca_dir` is the local CA's persistent directory. `wait_for_network` returns once `network`
    reflects the assignments received so far. `error` explains why this node does not serve routes on some or all ports.
    """

    def __init__(
        self,
        directory: Path,
        ca_dir: Path,
        network: ProxyNetwork,
        wait_for_network: Callable[[], Awaitable[None]],
        access_log: AccessLog | None = None,
    ) -> None:
        self._ca_dir = ca_dir
        self._network = network
        self._wait_for_network = wait_for_network
        self._describe_port_owner = partial(network.describe_port_publisher, "tcp")
        self._access_log = access_log
        self._sockets = network.proxy_sockets
        self._changed = network.ingress_changed
        self.processes = HAProxyProcesses(directory, self._on_process_exit)
        self._backends = HAProxyBackendAllocator(self._read_table(BACKENDS_FILE))
        self._service_names: dict[str, str] = {}  # by service ID
        self._assigned: tuple[list[ServiceEndpoint], ProxyInputs | None] | None = None
        self._sites: tuple[ProxySite, ...] = ()
        self._servers: ServerSlots = {}
        self._applied: tuple[ProxyConfigPlan, Mapping[str, Certificate]] | None = None
        self.raw_config_errors: dict[str, str] = {}
        self._site_errors: dict[str, str] = {}  # by route; found while computing sites and task weights
        self._plan_errors: dict[str, str] = {}  # by route; found before HAProxy reads the configuration
        self._disabled_routes: dict[str, str] = {}  # the error of each route that HAProxy rejected
        self._haproxy_version = FULL_SUPPORT_VERSION  # checked before each update
        self._passed_generation = 0  # generation of the sockets passed to the active process
        self._reconcile_delay = _RENEWAL_CHECK_INTERVAL
        self._active_certificates: dict[str, bytes] = {}  # by hostname
        self._desired_version = self._reconciled_version = 0  # reconciled includes failed attempts
        self._reconciled = asyncio.Event()
        self.error = ""

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        settings = next(iter(assignments.web.values()), WebSettings())
        inputs = ProxyInputs(settings=settings, certificates=assignments.certificates) if confirmed else None
        assigned = [endpoint for endpoint in assignments.endpoints.values() if endpoint.web], inputs
        if assigned != self._assigned:
            self._assigned = assigned
            self._desired_version += 1
            self._changed.set()

    async def wait_applied(self) -> None:
        """Wait until the proxy stops routing to tasks that earlier assignments removed, or until the update has failed."""
        version = self._desired_version
        await self._wait_for_network()
        with suppress(TimeoutError):
            async with asyncio.timeout(_UPDATE_TIMEOUT):
                while self._reconciled_version < version:
                    await self._reconciled.wait()
                return
        try:  # a reload is slow or the reconciler is restarting, so update the active process's tasks directly
            if self._assigned and (desired := self._build_desired(*self._assigned)):
                slots = assign_server_slots(desired.tasks, self._servers)
                await self._send_commands([*server_slot_update_commands(self._servers, slots)])
        except Exception:  # the caller is the manager session, which must outlive any proxy failure
            log.exception("failed to update the proxy's tasks")
        self._mark_reconciled(version)

    def describe(self, node: NodeDescription) -> NodeDescription:
        return replace(
            node,
            proxy_error=self.error,
            proxy_listen=self._sockets.config,
            raw_config_errors=isolation.truncate_errors(self.raw_config_errors),
            route_errors=isolation.truncate_errors(self._site_errors | self._plan_errors | self._disabled_routes),
        )

    async def start_up(self) -> None:
        """Adopt the process, sockets and server state of a previous daemon."""
        try:
            await self.processes.adopt_running()
            if self.processes.pid:
                self._sockets.adopt(self.processes.pid)
                self._servers = await self.processes.runtime_api(self.processes.pid).get_servers()
                self.raw_config_errors = self._read_table(RAW_ERRORS_FILE)
                self._disabled_routes = self._read_table(DISABLED_ROUTES_FILE)
        except Exception as error:  # noqa: BLE001 (the daemon must start, whatever state the proxy is in)
            log.warning("failed to adopt the running HAProxy, restarting it", error=str(error))
            self.processes.drain_active()

    def _read_table(self, name: str) -> dict[str, str]:
        """Return a JSON object that a previous daemon saved. A missing or incomplete file counts as empty."""
        try:
            return msgspec.json.decode(self.processes.read_file(name), type=dict[str, str])
        except msgspec.DecodeError:
            return {}

    async def run(self) -> None:
        """Keep HAProxy running and its ports bound. Failures are retried with backoff and never propagate."""
        async with asyncio.TaskGroup() as group:
            group.create_task(run_with_restarts("web proxy", self._reconcile_forever), name="web proxy")
            if self._access_log:
                group.create_task(run_with_restarts("web access log", self._access_log.run), name="web access log")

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
                self._passed_generation = -1  # the process's state is unknown, so replace it
                raise
            finally:
                self._mark_reconciled(version)
            delay = self._reconcile_delay
            if not await wait_event(delay, self._changed) and delay == _RENEWAL_CHECK_INTERVAL:
                self._applied = None  # forces a renewal of expiring certificates

    def _mark_reconciled(self, version: int) -> None:
        self._reconciled_version = max(version, self._reconciled_version)
        self._reconciled.set()
        self._reconciled = asyncio.Event()

    def _build_desired(self, endpoints: list[ServiceEndpoint], inputs: ProxyInputs | None) -> DesiredProxyState | None:
        """Return the desired state, or None if it is not yet known which tasks this node can reach."""
        if (mesh := self._network.ingress_mesh) is None:
            return None
        sites, errors = isolation.build_isolated_sites(endpoints)
        sites = self._sites = self._backends.assign(sites, forget=inputs is not None)
        self._service_names = {endpoint.service_id: endpoint.service_name for endpoint in endpoints}
        if self._access_log:
            self._access_log.update_names(sites, endpoints)
        tasks, weight_errors = isolation.compute_isolated_weights(sites, endpoints, mesh.can_reach)
        errors = weight_errors | errors
        _log_new_errors(errors, self._site_errors)
        self._site_errors = errors
        return DesiredProxyState(sites=sites, tasks=tasks, inputs=inputs, source_addresses=mesh.host_addresses)

    def _on_process_exit(self) -> None:
        """Schedule a restart after an unexpected exit. The delay prevents a tight crash loop."""
        asyncio.get_running_loop().call_later(_RESTART_DELAY, self._changed.set)

    async def server_counters(self) -> list[tuple[str, dict[str, str]]]:
        """Return HAProxy's per-server counters since its last start, each with its service's name."""
        if not self.processes.pid:
            return []
        rows = await self.processes.runtime_api(self.processes.pid).get_counters()
        services = ((self._service_names.get(row["svname"].rpartition(".")[0], ""), row) for row in rows)
        return [(service, row) for service, row in services if service]

    async def idle_seconds(self, services: Iterable[str]) -> dict[str, float]:
        """Return the seconds since the last request for each service ID, or 0 if a request is active or waiting.

        The result is empty if HAProxy does not respond.
        """
        try:
            rows = (
                await self.processes.runtime_api(self.processes.pid).get_counters(BACKEND_STATS)
                if self.processes.pid
                else []
            )
        except Unavailable:
            return {}
        idle = dict.fromkeys(services, inf)
        pools = {site.name: site.pools for site in self._sites}
        for row in rows:
            seconds = 0 if int(row["scur"]) else int(row["lastsess"] or -1)
            for pool in pools.get(row["pxname"], ()) if seconds >= 0 else ():
                if pool.service_id in idle:
                    idle[pool.service_id] = min(idle[pool.service_id], seconds)
        return idle

    async def _reconcile(self, desired: DesiredProxyState) -> None:
        self._reconcile_delay = _RETRY_DELAY
        if not desired.sites:
            if desired.inputs is not None or not self.processes.pid:
                self._tear_down()
        else:
            try:
                if (version := await check_haproxy_version()) != self._haproxy_version:
                    self._haproxy_version, self._applied = version, None
                self._sockets.open(self._describe_port_owner, loopback_only=is_localhost_only(desired.sites))
                await self._sync_servers_and_routes(desired)
                if self._sockets.conflicts or self._sockets.missing_addresses:
                    self._reconcile_delay = PORT_RETRY_INTERVAL
                elif self._applied or desired.inputs is None:
                    self._reconcile_delay = _RENEWAL_CHECK_INTERVAL
                self._set_error(", ".join(self._describe_listen_errors()), warn=not is_localhost_only(desired.sites))
            except (Unavailable, OSError) as error:
                self._set_error(str(error))

    def _tear_down(self) -> None:
        self._sockets.shut_down()
        self.processes.drain_and_delete_files()
        self._servers, self._applied, self._active_certificates = {}, None, {}
        self.raw_config_errors, self._plan_errors, self._disabled_routes = {}, {}, {}
        self._reconcile_delay = _RENEWAL_CHECK_INTERVAL
        self._set_error("")

    async def _sync_servers_and_routes(self, desired: DesiredProxyState) -> None:
        before, self._servers = self._servers, assign_server_slots(desired.tasks, self._servers)
        removed = removed_route_slots(before, self._servers)
        remaining = {key: server for key, server in before.items() if key not in removed}
        commands = (
            *haproxy_add_server_commands(desired.sites, before, self._servers),
            *server_slot_update_commands(remaining, self._servers),
        )
        in_sync = await self._send_commands(commands) and self._passed_generation == self._sockets.generation
        try:
            await self._sync_routes(desired, in_sync)
        finally:
            # a shorter path may now serve these requests
            await self._send_commands([*server_slot_update_commands(removed, {})])

    async def _sync_routes(self, desired: DesiredProxyState, in_sync: bool) -> None:
        """Apply routes and certificates. A hot update requires `in_sync`: the process has the current tasks and sockets."""
        if desired.inputs is None and self.processes.pid:
            return  # keep the existing configuration until a manager responds
        inputs = desired.inputs or ProxyInputs()
        plan = self._build_plan(desired, inputs)
        if in_sync and (plan, inputs.certificates) == self._applied:
            return
        usable, version_errors = isolation.disable_unsupported_routes(plan, self._haproxy_version)
        usable, errors = isolation.disable_unrenderable_routes(usable)
        pems, certificate_errors = self._select_certificates(plan.sites, inputs)
        usable = replace(usable, uncertified=frozenset(tls_hostnames(plan.sites).keys() - pems.keys()))
        self._set_plan_errors(dict(isolation.find_unusable_files(plan)) | certificate_errors | version_errors | errors)
        pems = {name: pems[name] for name in usable.certified_hostnames}
        if not (in_sync and await self._try_hot_update(usable, pems)):
            await self._reload(usable, {certificate_path(name): pem for name, pem in pems.items()})
        self._active_certificates = pems
        self._applied = None if usable.uncertified else (plan, inputs.certificates)  # None schedules a retry

    def _set_plan_errors(self, errors: dict[str, str]) -> None:
        _log_new_errors(errors, self._plan_errors)
        self._plan_errors = errors

    async def _try_hot_update(self, plan: ProxyConfigPlan, pems: Mapping[str, bytes]) -> bool:
        """Try to update the active process in place. Return False if a reload is required."""
        if self.processes.is_binary_outdated or config_fingerprint(plan) != read_config_fingerprint(
            self.processes.read_file(CONFIG_FILE)
        ):
            return False
        new = {name: pem for name, pem in pems.items() if pem != self._active_certificates.get(name)}
        try:
            await apply_hot_update(self.processes, render_haproxy_maps(plan), new)
        except Unavailable as error:
            log.info("hot update failed, reloading HAProxy", error=str(error))
            return False
        return True

    def _build_plan(self, desired: DesiredProxyState, inputs: ProxyInputs) -> ProxyConfigPlan:
        servers: dict[str, list[str]] = {}
        for site, name in sorted(self._servers):
            servers.setdefault(site, []).append(name)
        return ProxyConfigPlan(
            sites=desired.sites,
            servers=servers,
            spare=self._backends.spare_sites(),
            sources=desired.source_addresses,
            settings=inputs.settings,
            http_sockets=self._sockets.count("PLAIN"),
            tls_sockets=self._sockets.count("SECURE"),
            access_log=self._access_log is not None,
            listen=self._sockets.config,
            max_header_size=current_limits().web_headers << 10,
        )

    @cached_property
    def local_ca(self) -> LocalCA:
        """Return the local CA. Certificate code is imported only for the first route, because it adds 5 MB to the daemon."""
        from worker.proxy.local_ca import LocalCA

        return LocalCA(self._ca_dir)

    def _select_certificates(
        self, sites: tuple[ProxySite, ...], inputs: ProxyInputs
    ) -> tuple[dict[str, bytes], dict[str, str]]:
        from worker.proxy.certificates import select_certificates

        def current(name: str) -> bytes:
            return self._active_certificates.get(name) or self.processes.read_file(certificate_path(name))

        return select_certificates(sites, inputs.certificates, current, self.local_ca)

    async def _send_commands(self, commands: Iterable[str]) -> bool:
        """Send commands to the active process and return whether it accepted all of them.

        Draining processes need no updates, because they forward their last requests to the active one.
        """
        if not self.processes.pid:
            return False
        try:
            return not await self.processes.runtime_api(self.processes.pid).run_commands(commands) and bool(
                self.processes.pid
            )
        except Unavailable:
            return False

    async def _reload(self, plan: ProxyConfigPlan, pems: Mapping[str, bytes]) -> None:
        """Start a new HAProxy. If it rejects a route, retry without the route's raw lines, and then with the route disabled.

        The fingerprint is written only once the process is running, so that the next daemon reloads if this one is killed earlier.
        """
        raw_errors: dict[str, str] = {}
        disabled: dict[str, str] = {}
        fingerprint, generation = config_fingerprint(plan), self._sockets.generation
        before = {name: self.processes.read_file(name) for name in (*render_haproxy_files(plan, self._servers), *pems)}
        while True:
            files = render_haproxy_files(plan, self._servers)
            self.processes.write_files({**files, **pems})
            try:
                await self._start_process()
            except Unavailable as error:
                site = isolation.find_rejected_site(plan, files[CONFIG_FILE], error.message)
                if site is None:
                    self.processes.write_files(before)  # restore the files of the process that keeps running
                    raise
                route, cause = site.route.host_path, isolation.strip_error_location(error.message)
                if site.route.haproxy_config:
                    log.warning("ignoring raw route configuration rejected by HAProxy", address=route, error=cause)
                    plan, raw_errors[route] = isolation.replace_site(plan, site, isolation.drop_raw_lines(site)), cause
                else:
                    log.warning("failed to apply route", address=route, error=cause)
                    plan = isolation.replace_site(plan, site, isolation.disable_site(site))
                    disabled[route] = isolation.describe_disabled_route(cause)
                    raw_errors.pop(route, None)  # the raw lines were not the cause
            else:
                break
        self.processes.write_files(
            {
                CONFIG_FILE: fingerprint + files[CONFIG_FILE],
                RAW_ERRORS_FILE: msgspec.json.encode(raw_errors),
                DISABLED_ROUTES_FILE: msgspec.json.encode(disabled),
            }
        )
        self._passed_generation, self.raw_config_errors, self._disabled_routes = generation, raw_errors, disabled

    async def _start_process(self) -> None:
        with ExitStack() as stack:
            pipe = {LOG_FD_VARIABLE: stack.enter_context(self._access_log.open_pipe())} if self._access_log else {}
            await self.processes.start_and_drain_previous({**self._sockets.fds_by_variable(), **pipe})

    def _describe_listen_errors(self) -> Iterator[str]:
        for port in sorted(self._sockets.conflicts):
            yield f"port {port} is in use by {self._describe_port_owner(port) or 'another process'}"
        for address in sorted(self._sockets.missing_addresses):
            yield f"the node does not have the address {address} from --web-addresses"

    def _set_error(self, error: str, *, warn: bool = True) -> None:
        if warn and error and error != self.error:
            log.warning("proxy cannot serve routes on this node", error=error)
        self.error = error


def _log_new_errors(errors: Mapping[str, str], known: Mapping[str, str]) -> None:
    for route, error in errors.items() - known.items():
        log.warning("failed to apply route", address=route, error=error)
