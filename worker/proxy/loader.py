"""Loads routes and certificates into HAProxy: into the running process if possible, and otherwise by starting a new one."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
import structlog
from msgspec.structs import replace

from common.errors import Unavailable
from common.model import Certificate
from worker.network.services.proxy_sockets import ProxySockets
from worker.proxy import isolation
from worker.proxy.accesslog import AccessLog
from worker.proxy.configuration import (
    config_fingerprint,
    read_config_fingerprint,
    render_haproxy_files,
    render_haproxy_maps,
)
from worker.proxy.history.counters import RouteRequestCounters
from worker.proxy.hot_update import apply_hot_update
from worker.proxy.layout import CONFIG_FILE, DISABLED_ROUTES_FILE, RAW_ERRORS_FILE, certificate_path
from worker.proxy.listed_hostnames import ListedHostnameLoader
from worker.proxy.load import ProxyLoadMonitor
from worker.proxy.log_records import LOG_FD_VARIABLE
from worker.proxy.plan import ProxyConfigPlan, ProxyInputs, tls_hostnames
from worker.proxy.process import HAProxyProcesses
from worker.proxy.sites import ProxySite
from worker.proxy.slots import ServerSlots
from worker.proxy.streams import ProxyStreams
from worker.proxy.version import HAProxyVersion, check_haproxy_version

if TYPE_CHECKING:
    from worker.proxy.local_ca import LocalCA

log = structlog.get_logger()


class ProxyConfigLoader:
    """Applies configuration plans. A route that cannot be applied is disabled and reported in `route_errors`."""

    def __init__(
        self,
        processes: HAProxyProcesses,
        sockets: ProxySockets,
        ca_dir: Path,
        access_log: AccessLog,
        counters: RouteRequestCounters,
        streams: ProxyStreams,
        load_monitor: ProxyLoadMonitor,
    ) -> None:
        self._processes = processes
        self._sockets = sockets
        self._ca_dir = ca_dir
        self._access_log = access_log
        self._counters = counters
        self._streams = streams
        self._load_monitor = load_monitor
        self.listed_hostnames = ListedHostnameLoader(processes)
        self.haproxy_version: HAProxyVersion | None = None  # None until `check_version` has succeeded
        self.is_reloading = False
        self._passed_generation = 0  # generation of the sockets passed to the active process
        self.clear()

    def clear(self) -> None:
        self._applied: tuple[ProxyConfigPlan, Mapping[str, Certificate]] | None = None
        self._active_certificates: dict[str, bytes] = {}  # by hostname
        self._plan_errors: dict[str, str] = {}  # by route; found before HAProxy reads the configuration
        self._disabled_routes: dict[str, str] = {}  # the error of each route that HAProxy rejected
        self.raw_config_errors: dict[str, str] = {}
        self.listed_hostnames.clear()

    def adopt(self) -> None:
        """Read the errors that a previous daemon saved for the active process."""
        self.raw_config_errors = self._processes.read_json_table(RAW_ERRORS_FILE)
        self._disabled_routes = self._processes.read_json_table(DISABLED_ROUTES_FILE)

    @property
    def route_errors(self) -> dict[str, str]:
        return self._plan_errors | self._disabled_routes

    @property
    def is_fully_applied(self) -> bool:
        return self._applied is not None

    def invalidate(self) -> None:
        """Make the next `apply` process its plan even if it is unchanged."""
        self._applied = None

    def require_reload(self) -> None:
        """Make the next `apply` start a new process."""
        self._passed_generation = -1

    async def check_version(self) -> HAProxyVersion:
        """Return the installed version of HAProxy. Raises Unavailable unless it is supported."""
        if (version := await check_haproxy_version()) != self.haproxy_version:
            self.haproxy_version, self._applied = version, None
        return version

    async def apply(
        self, plan: ProxyConfigPlan, inputs: ProxyInputs, servers: ServerSlots, *, has_current_servers: bool
    ) -> None:
        """Apply routes and certificates. A hot update requires that the active process has the current servers and sockets."""
        has_current_sockets = self._passed_generation == self._sockets.generation
        in_sync = has_current_servers and has_current_sockets and not self.listed_hostnames.needs_reload
        if in_sync and (plan, inputs.certificates) == self._applied:
            return
        usable, version_errors = isolation.disable_unsupported_routes(plan, plan.haproxy_version)
        usable, errors = isolation.disable_unrenderable_routes(usable)
        pems, certificate_errors = self._select_certificates(plan.sites, inputs)
        usable = replace(usable, uncertified=frozenset(tls_hostnames(plan.sites).keys() - pems.keys()))
        self._set_plan_errors(dict(isolation.find_unusable_files(plan)) | certificate_errors | version_errors | errors)
        pems = {name: pems[name] for name in usable.certified_hostnames}
        if not (in_sync and await self._try_hot_update(usable, pems)):
            self.is_reloading = True
            try:
                await self._reload(usable, servers, {certificate_path(name): pem for name, pem in pems.items()})
            finally:
                self.is_reloading = False
        self._active_certificates = pems
        self._applied = None if usable.uncertified else (plan, inputs.certificates)  # None schedules a retry

    def _set_plan_errors(self, errors: dict[str, str]) -> None:
        log_new_route_errors(errors, self._plan_errors)
        self._plan_errors = errors

    async def _try_hot_update(self, plan: ProxyConfigPlan, pems: Mapping[str, bytes]) -> bool:
        """Try to update the active process in place. Return False if a reload is required."""
        if self._processes.is_binary_outdated or config_fingerprint(plan) != read_config_fingerprint(
            self._processes.read_file(CONFIG_FILE)
        ):
            return False
        new = {name: pem for name, pem in pems.items() if pem != self._active_certificates.get(name)}
        try:
            await apply_hot_update(self._processes, render_haproxy_maps(plan), new)
        except Unavailable as error:
            log.info("hot update failed, reloading HAProxy", error=str(error))
            return False
        return True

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
            return self._active_certificates.get(name) or self._processes.read_file(certificate_path(name))

        return select_certificates(sites, inputs.certificates, current, self.local_ca)

    async def _reload(self, plan: ProxyConfigPlan, servers: ServerSlots, pems: Mapping[str, bytes]) -> None:
        """Start a new HAProxy. If it rejects a route, retry without the route's raw lines, and then with the route disabled.

        The fingerprint is written only once the process is running, so that the next daemon reloads if this one is killed earlier.
        """
        raw_errors: dict[str, str] = {}
        disabled: dict[str, str] = {}
        fingerprint, generation = config_fingerprint(plan), self._sockets.generation
        before = {name: self._processes.read_file(name) for name in (*render_haproxy_files(plan, servers), *pems)}
        self.listed_hostnames.write_files()
        while True:
            files = render_haproxy_files(plan, servers)
            self._processes.write_files({**files, **pems})
            try:
                await self._start_process()
            except Unavailable as error:
                site = isolation.find_rejected_site(plan, files[CONFIG_FILE], error.message)
                if site is None:
                    self._processes.write_files(before)  # restore the files of the process that keeps running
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
        self._processes.write_files(
            {
                CONFIG_FILE: fingerprint + files[CONFIG_FILE],
                RAW_ERRORS_FILE: msgspec.json.encode(raw_errors),
                DISABLED_ROUTES_FILE: msgspec.json.encode(disabled),
            }
        )
        self.listed_hostnames.mark_in_sync()
        self._passed_generation, self.raw_config_errors, self._disabled_routes = generation, raw_errors, disabled

    async def _start_process(self) -> None:
        with self._access_log.open_pipe() as pipe:
            descriptors = {**self._sockets.fds_by_variable(), LOG_FD_VARIABLE: pipe}
            await self._processes.start_and_drain_previous(descriptors, self._read_outgoing_process)
        self._load_monitor.poll_soon()

    async def _read_outgoing_process(self) -> None:
        await self._streams.save_before_handover()
        await self._load_monitor.save_before_handover()
        await self._counters.checkpoint()


def log_new_route_errors(errors: Mapping[str, str], known: Mapping[str, str]) -> None:
    for route, error in errors.items() - known.items():
        log.warning("failed to apply route", address=route, error=error)
