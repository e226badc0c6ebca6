"""Reconciles this node's HAProxy with the desired state from the control plane.

Tasks, routes and certificates are updated in the running process, and other changes start a new one. If all routes are
`localhost` names, HAProxy does not start until the first connection.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import cached_property
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
import structlog

from common.aio.timeouts import wait_event
from common.errors import Unavailable
from common.model import Certificate
from common.protocol.wire import ServiceEndpoint
from worker.proxy.accesslog import LOG_FD_VARIABLE, AccessLog
from worker.proxy.backends import add_server_commands
from worker.proxy.configuration import (
    BACKENDS_FILE,
    CONFIG_FILE,
    RAW_ERRORS_FILE,
    certificate_path,
    config_fingerprint,
    drop_rejected_raw_lines,
    read_fingerprint,
    render_files,
    render_maps,
    strip_error_location,
)
from worker.proxy.hot_update import apply_hot_update
from worker.proxy.plan import ProxyInputs, ProxyPlan, is_localhost_only, tls_hostnames
from worker.proxy.process import PROGRAM, HAProxyProcesses
from worker.proxy.runtime_api import BACKEND_STATS
from worker.proxy.sites import Site, TaskWeights, build_sites, compute_task_weights
from worker.proxy.slots import ServerSlots, assign_slots, removed_route_slots, slot_update_commands
from worker.proxy.sockets import ProxySockets
from worker.proxy.spare_backends import BackendAllocator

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

    sites: tuple[Site, ...] = ()
    tasks: TaskWeights = {}
    inputs: ProxyInputs | None = None
    source_addresses: tuple[str, ...] = ()


class WebProxy:
    """Runs this node's reverse proxy.
    `directory` is HAProxy's tmpfs, and `ca_dir` is the local CA's persistent directory. `port_owner` describes a port's
    publisher, such as "container web".
    `error` explains why this node does not serve routes on some or all ports. `raw_config_errors` explains, per route, why raw
    lines were dropped.
    """

    def __init__(
        self, folder: Path, durable: Path, whose: Callable[[int], str], requests: AccessLog | None = None
    ) -> None:
        self._ca_dir = durable
        self._describe_port_owner = whose
        self._access_log = requests
        self._sockets = ProxySockets()
        self._changed = asyncio.Event()
        self.processes = HAProxyProcesses(folder, self._on_process_exit)
        self._backends = BackendAllocator(
            msgspec.json.decode(self.processes.read_file(BACKENDS_FILE) or b"{}", type=dict[str, str])
        )
        self._service_names: dict[str, str] = {}  # by service ID
        self._desired: DesiredProxyState | None = None
        self._servers: ServerSlots = {}
        self._applied: tuple[ProxyPlan, Mapping[str, Certificate]] | None = None
        self.raw_config_errors: dict[str, str] = {}
        self._passed_generation = 0  # socket generation that the process has
        self._reconcile_delay = _RENEWAL_CHECK_INTERVAL
        self._active_certificates: dict[str, bytes] = {}  # by hostname
        self._desired_version = self._reconciled_version = 0  # reconciled includes failed attempts
        self._reconciled = asyncio.Event()
        self._watched_fds: list[int] = []  # watched for the first connection
        self._had_connection = False
        self.error = ""

    async def set_endpoints(
        self,
        endpoints: Sequence[ServiceEndpoint],
        inputs: ProxyInputs | None,
        sources: Sequence[str],
        can_reach: Callable[[str], bool],
    ) -> None:
        """Apply the full set of endpoints. Return once new requests no longer go to removed tasks."""
        sites = self._backends.assign(build_sites(endpoints), forget=inputs is not None)
        desired = DesiredProxyState(
            sites=sites,
            tasks=compute_task_weights(sites, endpoints, can_reach),
            inputs=inputs,
            source_addresses=tuple(sources),
        )
        self._service_names = {endpoint.service_id: endpoint.service_name for endpoint in endpoints}
        if self._access_log:
            self._access_log.update_names(sites, endpoints)
        if desired == self._desired:
            return
        self._desired, self._desired_version = desired, self._desired_version + 1
        self._changed.set()
        version = self._desired_version
        try:
            async with asyncio.timeout(_UPDATE_TIMEOUT):
                while self._reconciled_version < version:
                    await self._reconciled.wait()
        except (
            TimeoutError
        ):  # a reload is slow, so update the active process's tasks now; the reconciler reapplies them
            await self._send_commands(
                [*slot_update_commands(self._servers, assign_slots(desired.tasks, self._servers))]
            )

    async def run(self) -> None:
        """Reconcile forever, keeping HAProxy running and its ports bound."""
        await self._adopt()
        while True:
            if (
                not await wait_event(self._reconcile_delay, self._changed)
                and self._reconcile_delay == _RENEWAL_CHECK_INTERVAL
            ):
                self._applied = None  # forces a renewal of expiring certificates
            self._changed.clear()
            version = self._desired_version
            if self._desired is not None:
                await self._reconcile(self._desired)
            self._reconciled_version = version
            self._reconciled.set()
            self._reconciled = asyncio.Event()

    def _on_process_exit(self) -> None:
        """Schedule a restart after an unexpected exit. The delay prevents a tight crash loop."""
        asyncio.get_running_loop().call_later(_RESTART_DELAY, self._changed.set)

    async def counters(self) -> list[tuple[str, dict[str, str]]]:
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
        pools = {site.name: site.pools for site in (self._desired.sites if self._desired else ())}
        for row in rows:
            seconds = 0 if int(row["scur"]) else int(row["lastsess"] or -1)
            for pool in pools.get(row["pxname"], ()) if seconds >= 0 else ():
                if pool.service_id in idle:
                    idle[pool.service_id] = min(idle[pool.service_id], seconds)
        return idle

    def yield_port(self, port: int) -> bool:
        """Release the port if the proxy serves only `localhost` routes on it, and return whether it did."""
        self._unwatch_sockets()
        self._changed.set()
        return self._sockets.yield_port(port)

    def is_listening_on(self, port: int) -> bool:
        return self._sockets.is_listening_on(port)

    def close(self) -> None:
        """Close the daemon's copies of the sockets. HAProxy keeps running."""
        self._unwatch_sockets()
        self._sockets.close()

    async def _reconcile(self, desired: DesiredProxyState) -> None:
        self._unwatch_sockets()
        self._reconcile_delay = _RETRY_DELAY
        if not desired.sites:
            if desired.inputs is not None or not self.processes.pid:
                self._tear_down()
        elif shutil.which(PROGRAM) is None:
            self._set_error(f"{PROGRAM} is not installed: run `shoald setup` to install it")
        else:
            try:
                self._sockets.open(self._describe_port_owner, loopback_only=is_localhost_only(desired.sites))
                await self._sync_servers_and_routes(desired)
                self._reconcile_delay = PORT_RETRY_INTERVAL if self._sockets.conflicts else _RENEWAL_CHECK_INTERVAL
                self._set_error(", ".join(self._describe_port_conflicts()), warn=not is_localhost_only(desired.sites))
            except (Unavailable, OSError) as error:
                self._set_error(str(error))

    async def _adopt(self) -> None:
        """Adopt the process, sockets and server state of a previous daemon."""
        await self.processes.adopt()
        if self.processes.pid:
            try:
                self._sockets.adopt(self.processes.pid)
                self._servers = await self.processes.runtime_api(self.processes.pid).get_servers()
                self.raw_config_errors = msgspec.json.decode(
                    self.processes.read_file(RAW_ERRORS_FILE) or b"{}", type=dict[str, str]
                )
            except (Unavailable, OSError) as error:
                log.warning("failed to adopt the running HAProxy, restarting it", error=str(error))
                self.processes.stop()

    def _tear_down(self) -> None:
        self._sockets.shut_down()
        self.processes.remove()
        self._servers, self._applied, self._active_certificates, self._had_connection, self.raw_config_errors = (
            {},
            None,
            {},
            False,
            {},
        )
        self._reconcile_delay = _RENEWAL_CHECK_INTERVAL
        self._set_error("")

    async def _sync_servers_and_routes(self, desired: DesiredProxyState) -> None:
        before, self._servers = self._servers, assign_slots(desired.tasks, self._servers)
        removed = removed_route_slots(before, self._servers)
        remaining = {key: server for key, server in before.items() if key not in removed}
        commands = (
            *add_server_commands(desired.sites, before, self._servers),
            *slot_update_commands(remaining, self._servers),
        )
        in_sync = await self._send_commands(commands) and self._passed_generation == self._sockets.generation
        try:
            await self._sync_routes(desired, in_sync)
        finally:
            # a shorter path may now serve these requests
            await self._send_commands([*slot_update_commands(removed, {})])

    async def _sync_routes(self, desired: DesiredProxyState, in_sync: bool) -> None:
        """Apply routes and certificates, by hot update if possible. `in_sync`: the active process has the current tasks and sockets."""
        if desired.inputs is None and self.processes.pid:
            return  # keep the existing configuration until a manager responds
        inputs = desired.inputs or ProxyInputs()
        plan = self._build_plan(desired, inputs)
        if in_sync and (plan, inputs.certificates) == self._applied:
            return
        pems = self._select_certificates(plan, inputs)
        if in_sync and await self._try_hot_update(plan, pems):
            pass
        elif is_localhost_only(plan.sites) and not self._had_connection and not self.processes.pid:
            self._watch_sockets()
            return
        else:
            await self._reload(plan, {certificate_path(name): pem for name, pem in pems.items()})
        self._applied, self._active_certificates = (plan, inputs.certificates), pems

    async def _try_hot_update(self, plan: ProxyPlan, pems: Mapping[str, bytes]) -> bool:
        """Try to update the active process in place. Return False if a reload is required."""
        if self.processes.is_outdated or config_fingerprint(plan) != read_fingerprint(
            self.processes.read_file(CONFIG_FILE)
        ):
            return False
        new = {name: pem for name, pem in pems.items() if pem != self._active_certificates.get(name)}
        try:
            await apply_hot_update(self.processes, render_maps(plan), new)
        except Unavailable as error:
            log.info("hot update failed, reloading HAProxy", error=str(error))
            return False
        return True

    def _build_plan(self, desired: DesiredProxyState, inputs: ProxyInputs) -> ProxyPlan:
        servers: dict[str, list[str]] = {}
        for site, name in sorted(self._servers):
            servers.setdefault(site, []).append(name)
        return ProxyPlan(
            sites=desired.sites,
            servers=servers,
            spare=self._backends.spare_sites(),
            sources=desired.source_addresses,
            settings=inputs.settings,
            http_sockets=self._sockets.count("PLAIN"),
            tls_sockets=self._sockets.count("SECURE"),
            access_log=self._access_log is not None,
        )

    @cached_property
    def local_ca(self) -> LocalCA:
        """Return the local CA. Certificate code is imported only for the first route, because it adds 5 MB to the daemon."""
        from worker.proxy.local_ca import LocalCA

        return LocalCA(self._ca_dir)

    def _select_certificates(self, plan: ProxyPlan, inputs: ProxyInputs) -> dict[str, bytes]:
        from worker.proxy.certificates import select_certificates

        hostnames = tls_hostnames(plan.sites)
        current = {
            name: self._active_certificates.get(name) or self.processes.read_file(certificate_path(name))
            for name in hostnames
        }
        return select_certificates(hostnames, inputs, current, self.local_ca)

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

    async def _reload(self, plan: ProxyPlan, pems: Mapping[str, bytes]) -> None:
        """Start a new HAProxy, dropping any raw lines that it rejects so that one service cannot break every route.

        The fingerprint is written only once the process is running. If the daemon is killed earlier, the next daemon therefore
        reloads.
        """
        rejected: dict[str, str] = {}
        fingerprint, generation = config_fingerprint(plan), self._sockets.generation
        before = {name: self.processes.read_file(name) for name in (*render_files(plan, self._servers), *pems)}
        while True:
            files = render_files(plan, self._servers)
            self.processes.write_files({**files, **pems})
            try:
                await self._start_process()
            except Unavailable as error:
                plan, route = drop_rejected_raw_lines(plan, files[CONFIG_FILE], error.message)
                if not route:
                    self.processes.write_files(before)  # restore the files of the process that keeps running
                    raise
                rejected[route] = strip_error_location(error.message)
                log.warning(
                    "ignoring raw route configuration rejected by HAProxy", address=route, error=rejected[route]
                )
            else:
                break
        self.processes.write_files(
            {CONFIG_FILE: fingerprint + files[CONFIG_FILE], RAW_ERRORS_FILE: msgspec.json.encode(rejected)}
        )
        self._passed_generation, self.raw_config_errors = generation, rejected

    async def _start_process(self) -> None:
        with ExitStack() as stack:
            pipe = {LOG_FD_VARIABLE: stack.enter_context(self._access_log.open_pipe())} if self._access_log else {}
            await self.processes.start({**self._sockets.fds_by_variable(), **pipe})

    def _watch_sockets(self) -> None:
        """Watch the listening sockets, so that the first connection starts HAProxy."""
        loop = asyncio.get_running_loop()
        self._watched_fds = [*self._sockets.fds_by_variable().values()]
        for descriptor in self._watched_fds:
            loop.add_reader(descriptor, self._on_first_connection)

    def _on_first_connection(self) -> None:
        self._unwatch_sockets()
        self._had_connection = True
        self._changed.set()

    def _unwatch_sockets(self) -> None:
        for descriptor in self._watched_fds:
            asyncio.get_running_loop().remove_reader(descriptor)
        self._watched_fds = []

    def _describe_port_conflicts(self) -> Iterator[str]:
        return (
            f"port {port} is in use by {self._describe_port_owner(port) or 'another process'}"
            for port in sorted(self._sockets.conflicts)
        )

    def _set_error(self, error: str, *, warn: bool = True) -> None:
        if warn and error and error != self.error:
            log.warning("proxy cannot serve routes on this node", error=error)
        self.error = error
