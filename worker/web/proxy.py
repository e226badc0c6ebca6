"""The proxy of this node: brings HAProxy to what the control plane says, and keeps it there.

Tasks, addresses and certificates change while HAProxy runs. For new settings a new process takes over from the one before. Where only this
machine asks for addresses, there is none before the first connection.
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

from common.errors import Unavailable
from common.model import Certificate
from common.wire import ServiceEndpoint
from common.within import wait_event
from worker.web.accesslog import LOG_FD_VARIABLE, AccessLog
from worker.web.backends import add_server_commands
from worker.web.changing import apply_hot_update
from worker.web.configuration import (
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
from worker.web.plan import ProxyInputs, ProxyPlan, is_localhost_only, tls_hostnames
from worker.web.process import PROGRAM, HAProxyProcesses
from worker.web.runtime import BACKEND_STATS
from worker.web.sites import Site, TaskWeights, build_sites, compute_task_weights
from worker.web.slots import ServerSlots, assign_slots, removed_route_slots, slot_update_commands
from worker.web.sockets import ProxySockets
from worker.web.spares import BackendAllocator

if TYPE_CHECKING:
    from worker.web.authority import LocalCA

PORT_RETRY_INTERVAL = 2.0  # seconds between looks at ports that others have
_RETRY_DELAY = 10.0  # seconds until HAProxy is tried again, or looked for
_RESTART_DELAY = 0.1  # seconds until a process that has died is followed by another
_UPDATE_TIMEOUT = 5.0  # seconds that a task may have to wait before it stops
_RENEWAL_CHECK_INTERVAL = 86400.0  # seconds between looks at certificates that end

log = structlog.get_logger()


class DesiredProxyState(msgspec.Struct, frozen=True, kw_only=True):
    """`needs`: None while no manager was heard since the daemon's start. `own`: this host's addresses on the ingress network."""

    sites: tuple[Site, ...] = ()
    tasks: TaskWeights = {}
    needs: ProxyInputs | None = None
    own: tuple[str, ...] = ()


class WebProxy:
    """`folder` is for what lies in memory, `durable` for the node's authority. `whose` says who has a port: "container web".
    `requests`: where they are noted, if at all.
    `trouble`: why this node does not lead to web addresses, or not by all ports. `refused`: why raw lines are left out, by address."""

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
        self._service_names: dict[str, str] = {}  # of services by their ids
        self._desired: DesiredProxyState | None = None
        self._servers: ServerSlots = {}
        self._applied: tuple[ProxyPlan, Mapping[str, Certificate]] | None = None  # what it does now
        self.raw_config_errors: dict[str, str] = {}
        self._passed_generation = 0  # which turn of the sockets the process has
        self._reconcile_delay = _RENEWAL_CHECK_INTERVAL
        self._active_certificates: dict[str, bytes] = {}  # certificates, by name
        self._desired_version = self._reconciled_version = (
            0  # wishes that came, and how many of them were done or failed to be
        )
        self._reconciled = asyncio.Event()
        self._watched_fds: list[int] = []  # descriptors that wait for the first connection
        self._had_connection = False  # whether there was one
        self.error = ""

    async def set_endpoints(
        self,
        endpoints: Sequence[ServiceEndpoint],
        needs: ProxyInputs | None,
        own: Sequence[str],
        reaches: Callable[[str], bool],
    ) -> None:
        """The full set. Returns once no new request goes to a task that is not in it."""
        found = self._backends.assign(build_sites(endpoints), forget=needs is not None)
        wanted = DesiredProxyState(
            sites=found, tasks=compute_task_weights(found, endpoints, reaches), needs=needs, own=tuple(own)
        )
        self._service_names = {one.service_id: one.service_name for one in endpoints}
        if self._access_log:
            self._access_log.update_names(found, endpoints)
        if wanted == self._desired:
            return
        self._desired, self._desired_version = wanted, self._desired_version + 1
        self._changed.set()
        asked = self._desired_version
        try:
            async with asyncio.timeout(_UPDATE_TIMEOUT):
                while self._reconciled_version < asked:
                    await self._reconciled.wait()
        except (
            TimeoutError
        ):  # a new process takes its time: the one that serves hears of the tasks, and all of it is done again
            await self._send_commands([*slot_update_commands(self._servers, assign_slots(wanted.tasks, self._servers))])

    async def run(self) -> None:
        """Follow what is wanted, and see to it that the proxy lives and has its ports, for ever."""
        await self._adopt()
        while True:
            if (
                not await wait_event(self._reconcile_delay, self._changed)
                and self._reconcile_delay == _RENEWAL_CHECK_INTERVAL
            ):
                self._applied = None  # certificates that end are made anew
            self._changed.clear()
            asked = self._desired_version
            if self._desired is not None:
                await self._reconcile(self._desired)
            self._reconciled_version = asked
            self._reconciled.set()
            self._reconciled = asyncio.Event()

    def _on_process_exit(self) -> None:
        """The process is gone, and nobody wanted that. One that ends at once is not started all the time."""
        asyncio.get_running_loop().call_later(_RESTART_DELAY, self._changed.set)

    async def counters(self) -> list[tuple[str, dict[str, str]]]:
        """HAProxy's own since its last start, each with the name of the service whose task it counts."""
        if not self.processes.pid:
            return []
        rows = await self.processes.runtime_api(self.processes.pid).get_counters()
        services = ((self._service_names.get(row["svname"].rpartition(".")[0], ""), row) for row in rows)
        return [(service, row) for service, row in services if service]

    async def idle_seconds(self, services: Iterable[str]) -> dict[str, float]:
        """Seconds since a request last went on to each one, by its id; 0 while one goes on or waits. Nothing without HAProxy's word."""
        try:
            rows = (
                await self.processes.runtime_api(self.processes.pid).get_counters(BACKEND_STATS)
                if self.processes.pid
                else []
            )
        except Unavailable:
            return {}
        found = dict.fromkeys(services, inf)
        pools = {site.name: site.pools for site in (self._desired.sites if self._desired else ())}
        for row in rows:
            seconds = 0 if int(row["scur"]) else int(row["lastsess"] or -1)
            for pool in pools.get(row["pxname"], ()) if seconds >= 0 else ():
                if pool.service in found:
                    found[pool.service] = min(found[pool.service], seconds)
        return found

    def yield_port(self, port: int) -> bool:
        """Whether somebody else can have the port now: what only this machine asks for comes last."""
        self._unwatch_sockets()
        self._changed.set()
        return self._sockets.yield_port(port)

    def is_listening_on(self, port: int) -> bool:
        return self._sockets.is_listening_on(port)

    def close(self) -> None:
        """The proxy goes on."""
        self._unwatch_sockets()
        self._sockets.close()

    async def _reconcile(self, wanted: DesiredProxyState) -> None:
        self._unwatch_sockets()
        self._reconcile_delay = _RETRY_DELAY
        if not wanted.sites:
            if wanted.needs is not None or not self.processes.pid:
                self._tear_down()
        elif shutil.which(PROGRAM) is None:
            self._set_error(f"{PROGRAM} is not installed: `shoald setup` does that")
        else:
            try:
                self._sockets.open(self._describe_port_owner, near=is_localhost_only(wanted.sites))
                await self._sync_servers_and_routes(wanted)
                self._reconcile_delay = PORT_RETRY_INTERVAL if self._sockets.conflicts else _RENEWAL_CHECK_INTERVAL
                self._set_error(", ".join(self._describe_port_conflicts()), aloud=not is_localhost_only(wanted.sites))
            except (Unavailable, OSError) as error:
                self._set_error(str(error))

    async def _adopt(self) -> None:
        """Go on with what an earlier daemon started."""
        await self.processes.adopt()
        if self.processes.pid:
            try:
                self._sockets.adopt(self.processes.pid)
                self._servers = await self.processes.runtime_api(self.processes.pid).get_servers()
                self.raw_config_errors = msgspec.json.decode(
                    self.processes.read_file(RAW_ERRORS_FILE) or b"{}", type=dict[str, str]
                )
            except (Unavailable, OSError) as error:
                log.warning("the ports of web addresses are closed for a moment", error=str(error))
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

    async def _sync_servers_and_routes(self, wanted: DesiredProxyState) -> None:
        before, self._servers = self._servers, assign_slots(wanted.tasks, self._servers)
        ended = removed_route_slots(before, self._servers)
        stayed = {key: server for key, server in before.items() if key not in ended}
        told = (*add_server_commands(wanted.sites, before, self._servers), *slot_update_commands(stayed, self._servers))
        obeyed = await self._send_commands(told) and self._passed_generation == self._sockets.generation
        try:
            await self._sync_routes(wanted, obeyed)
        finally:
            await self._send_commands(
                [*slot_update_commands(ended, {})]
            )  # a shorter path may have their requests by now

    async def _sync_routes(self, wanted: DesiredProxyState, obeyed: bool) -> None:
        """The addresses. `obeyed`: whether the process that serves has all of their tasks."""
        if wanted.needs is None and self.processes.pid:
            return  # what is there was made by a manager's word, and nothing else is known yet
        needs = wanted.needs or ProxyInputs()
        plan = self._build_plan(wanted, needs)
        if obeyed and (plan, needs.certificates) == self._applied:
            return
        shown = self._select_certificates(plan, needs)
        if obeyed and await self._try_hot_update(plan, shown):
            pass
        elif is_localhost_only(plan.sites) and not self._had_connection and not self.processes.pid:
            self._watch_sockets()
            return
        else:
            await self._reload(plan, {certificate_path(name): pem for name, pem in shown.items()})
        self._applied, self._active_certificates = (plan, needs.certificates), shown

    async def _try_hot_update(self, plan: ProxyPlan, shown: Mapping[str, bytes]) -> bool:
        """Whether the process that serves can go on."""
        if self.processes.is_outdated or config_fingerprint(plan) != read_fingerprint(
            self.processes.read_file(CONFIG_FILE)
        ):
            return False
        new = {name: pem for name, pem in shown.items() if pem != self._active_certificates.get(name)}
        try:
            await apply_hot_update(self.processes, render_maps(plan), new)
        except Unavailable as error:
            log.info("a new process has to lead to web addresses", error=str(error))
            return False
        return True

    def _build_plan(self, wanted: DesiredProxyState, needs: ProxyInputs) -> ProxyPlan:
        servers: dict[str, list[str]] = {}
        for site, name in sorted(self._servers):
            servers.setdefault(site, []).append(name)
        return ProxyPlan(
            sites=wanted.sites,
            servers=servers,
            spare=self._backends.spare_sites(),
            sources=wanted.own,
            settings=needs.settings,
            plain=self._sockets.count("PLAIN"),
            secure=self._sockets.count("SECURE"),
            logged=self._access_log is not None,
        )

    @cached_property
    def local_ca(self) -> LocalCA:
        """Like all about certificates it is loaded with the first web address: that is 5 MB of a daemon."""
        from worker.web.authority import LocalCA

        return LocalCA(self._ca_dir)

    def _select_certificates(self, plan: ProxyPlan, needs: ProxyInputs) -> dict[str, bytes]:
        from worker.web.certificates import select_certificates

        wished = tls_hostnames(plan.sites)
        there = {
            name: self._active_certificates.get(name) or self.processes.read_file(certificate_path(name))
            for name in wished
        }
        return select_certificates(wished, needs, there, self.local_ca)

    async def _send_commands(self, commands: Iterable[str]) -> bool:
        """Whether the process that serves does so. Former ones hear nothing: they hand their last requests on to it."""
        if not self.processes.pid:
            return False
        try:
            return not await self.processes.runtime_api(self.processes.pid).run_commands(commands) and bool(
                self.processes.pid
            )
        except Unavailable:
            return False

    async def _reload(self, plan: ProxyPlan, shown: Mapping[str, bytes]) -> None:
        """Raw lines that HAProxy refuses are left out: they are one service's, and all others' addresses are in the same configuration.

        CONFIG has its first line once a process lives by the files: a daemon that is killed before leaves it to the next one.
        """
        refused: dict[str, str] = {}
        wanted, turn = config_fingerprint(plan), self._sockets.generation
        before = {name: self.processes.read_file(name) for name in (*render_files(plan, self._servers), *shown)}
        while True:
            made = render_files(plan, self._servers)
            self.processes.write_files({**made, **shown})
            try:
                await self._start_process()
            except Unavailable as error:
                plan, at = drop_rejected_raw_lines(plan, made[CONFIG_FILE], error.message)
                if not at:
                    self.processes.write_files(before)  # what the process has that goes on
                    raise
                refused[at] = strip_error_location(error.message)
                log.warning("raw lines of a web address are left out", address=at, error=refused[at])
            else:
                break
        self.processes.write_files(
            {CONFIG_FILE: wanted + made[CONFIG_FILE], RAW_ERRORS_FILE: msgspec.json.encode(refused)}
        )
        self._passed_generation, self.raw_config_errors = turn, refused

    async def _start_process(self) -> None:
        with ExitStack() as stack:
            pipe = {LOG_FD_VARIABLE: stack.enter_context(self._access_log.open_pipe())} if self._access_log else {}
            await self.processes.start({**self._sockets.fds_by_variable(), **pipe})

    def _watch_sockets(self) -> None:
        """Until somebody connects."""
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
            f"{self._describe_port_owner(port) or 'another program'} has port {port}"
            for port in sorted(self._sockets.conflicts)
        )

    def _set_error(self, trouble: str, *, aloud: bool = True) -> None:
        if aloud and trouble and trouble != self.error:
            log.warning("web addresses do not lead to their services on this node", error=trouble)
        self.error = trouble
