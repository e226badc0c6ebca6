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
from common.within import within
from worker.web.accesslog import PIPE, AccessLog
from worker.web.backends import more
from worker.web.changing import change
from worker.web.configuration import (
    BACKENDS,
    CONFIG,
    REFUSED,
    certificate,
    files,
    reason,
    shape,
    shape_of,
    tables,
    without_raw,
)
from worker.web.plan import Needs, Plan, is_local, names
from worker.web.process import PROGRAM, Processes
from worker.web.runtime import WHOLE
from worker.web.sites import Site, Tasks, sites, tasks
from worker.web.slots import Servers, arrange, changes, gone
from worker.web.sockets import Sockets
from worker.web.spares import Backends

if TYPE_CHECKING:
    from worker.web.authority import Authority

LOOK = 2.0  # seconds between looks at ports that others have
_RETRY = 10.0  # seconds until HAProxy is tried again, or looked for
_PAUSE = 0.1  # seconds until a process that has died is followed by another
_PATIENCE = 5.0  # seconds that a task may have to wait before it stops
_DAY = 86400.0  # seconds between looks at certificates that end

log = structlog.get_logger()


class Wanted(msgspec.Struct, frozen=True, kw_only=True):
    """`needs`: None while no manager was heard since the daemon's start. `own`: this host's addresses on the ingress network."""

    sites: tuple[Site, ...] = ()
    tasks: Tasks = {}
    needs: Needs | None = None
    own: tuple[str, ...] = ()


class WebProxy:
    """`folder` is for what lies in memory, `durable` for the node's authority. `whose` says who has a port: "container web".
    `requests`: where they are noted, if at all.
    `trouble`: why this node does not lead to web addresses, or not by all ports. `refused`: why raw lines are left out, by address."""

    def __init__(
        self, folder: Path, durable: Path, whose: Callable[[int], str], requests: AccessLog | None = None
    ) -> None:
        self._durable = durable
        self._whose = whose
        self._requests = requests
        self._sockets = Sockets()
        self._changed = asyncio.Event()
        self.processes = Processes(folder, self._ended)
        self._backends = Backends(msgspec.json.decode(self.processes.read(BACKENDS) or b"{}", type=dict[str, str]))
        self._names: dict[str, str] = {}  # of services by their ids
        self._wanted: Wanted | None = None
        self._servers: Servers = {}
        self._led: tuple[Plan, Mapping[str, Certificate]] | None = None  # what it does now
        self.refused: dict[str, str] = {}
        self._handed = 0  # which turn of the sockets the process has
        self._pause = _DAY
        self._shown: dict[str, bytes] = {}  # certificates, by name
        self._asked = self._done = 0  # wishes that came, and how many of them were done or failed to be
        self._round = asyncio.Event()
        self._asleep: list[int] = []  # descriptors that wait for the first connection
        self._called = False  # whether there was one
        self.trouble = ""

    async def program(
        self,
        endpoints: Sequence[ServiceEndpoint],
        needs: Needs | None,
        own: Sequence[str],
        reaches: Callable[[str], bool],
    ) -> None:
        """The full set. Returns once no new request goes to a task that is not in it."""
        found = self._backends.give(sites(endpoints), forget=needs is not None)
        wanted = Wanted(sites=found, tasks=tasks(found, endpoints, reaches), needs=needs, own=tuple(own))
        self._names = {one.service_id: one.service_name for one in endpoints}
        if self._requests:
            self._requests.know(found, endpoints)
        if wanted == self._wanted:
            return
        self._wanted, self._asked = wanted, self._asked + 1
        self._changed.set()
        asked = self._asked
        try:
            async with asyncio.timeout(_PATIENCE):
                while self._done < asked:
                    await self._round.wait()
        except (
            TimeoutError
        ):  # a new process takes its time: the one that serves hears of the tasks, and all of it is done again
            await self._tell([*changes(self._servers, arrange(wanted.tasks, self._servers))])

    async def run(self) -> None:
        """Follow what is wanted, and see to it that the proxy lives and has its ports, for ever."""
        await self._adopt()
        while True:
            if not await within(self._pause, self._changed) and self._pause == _DAY:
                self._led = None  # certificates that end are made anew
            self._changed.clear()
            asked = self._asked
            if self._wanted is not None:
                await self._settle(self._wanted)
            self._done = asked
            self._round.set()
            self._round = asyncio.Event()

    def _ended(self) -> None:
        """The process is gone, and nobody wanted that. One that ends at once is not started all the time."""
        asyncio.get_running_loop().call_later(_PAUSE, self._changed.set)

    async def counters(self) -> list[tuple[str, dict[str, str]]]:
        """HAProxy's own since its last start, each with the name of the service whose task it counts."""
        if not self.processes.id:
            return []
        rows = await self.processes.runtime(self.processes.id).counters()
        services = ((self._names.get(row["svname"].rpartition(".")[0], ""), row) for row in rows)
        return [(service, row) for service, row in services if service]

    async def idle(self, services: Iterable[str]) -> dict[str, float]:
        """Seconds since a request last went on to each one, by its id; 0 while one goes on or waits. Nothing without HAProxy's word."""
        try:
            rows = await self.processes.runtime(self.processes.id).counters(WHOLE) if self.processes.id else []
        except Unavailable:
            return {}
        found = dict.fromkeys(services, inf)
        pools = {site.name: site.pools for site in (self._wanted.sites if self._wanted else ())}
        for row in rows:
            seconds = 0 if int(row["scur"]) else int(row["lastsess"] or -1)
            for pool in pools.get(row["pxname"], ()) if seconds >= 0 else ():
                if pool.service in found:
                    found[pool.service] = min(found[pool.service], seconds)
        return found

    def give_way(self, port: int) -> bool:
        """Whether somebody else can have the port now: what only this machine asks for comes last."""
        self._wake()
        self._changed.set()
        return self._sockets.give_way(port)

    def has(self, port: int) -> bool:
        return self._sockets.has(port)

    def close(self) -> None:
        """The proxy goes on."""
        self._wake()
        self._sockets.close()

    async def _settle(self, wanted: Wanted) -> None:
        self._wake()
        self._pause = _RETRY
        if not wanted.sites:
            if wanted.needs is not None or not self.processes.id:
                self._end()
        elif shutil.which(PROGRAM) is None:
            self._say(f"{PROGRAM} is not installed: `shoald setup` does that")
        else:
            try:
                self._sockets.open(self._whose, near=is_local(wanted.sites))
                await self._lead(wanted)
                self._pause = LOOK if self._sockets.taken else _DAY
                self._say(", ".join(self._taken()), aloud=not is_local(wanted.sites))
            except (Unavailable, OSError) as error:
                self._say(str(error))

    async def _adopt(self) -> None:
        """Go on with what an earlier daemon started."""
        await self.processes.adopt()
        if self.processes.id:
            try:
                self._sockets.adopt(self.processes.id)
                self._servers = await self.processes.runtime(self.processes.id).servers()
                self.refused = msgspec.json.decode(self.processes.read(REFUSED) or b"{}", type=dict[str, str])
            except (Unavailable, OSError) as error:
                log.warning("the ports of web addresses are closed for a moment", error=str(error))
                self.processes.stop()

    def _end(self) -> None:
        self._sockets.end()
        self.processes.remove()
        self._servers, self._led, self._shown, self._called, self.refused = {}, None, {}, False, {}
        self._pause = _DAY
        self._say("")

    async def _lead(self, wanted: Wanted) -> None:
        before, self._servers = self._servers, arrange(wanted.tasks, self._servers)
        ended = gone(before, self._servers)
        stayed = {key: server for key, server in before.items() if key not in ended}
        told = (*more(wanted.sites, before, self._servers), *changes(stayed, self._servers))
        obeyed = await self._tell(told) and self._handed == self._sockets.turn
        try:
            await self._show(wanted, obeyed)
        finally:
            await self._tell([*changes(ended, {})])  # a shorter path may have their requests by now

    async def _show(self, wanted: Wanted, obeyed: bool) -> None:
        """The addresses. `obeyed`: whether the process that serves has all of their tasks."""
        if wanted.needs is None and self.processes.id:
            return  # what is there was made by a manager's word, and nothing else is known yet
        needs = wanted.needs or Needs()
        plan = self._planned(wanted, needs)
        if obeyed and (plan, needs.certificates) == self._led:
            return
        shown = self._certificates(plan, needs)
        if obeyed and await self._change(plan, shown):
            pass
        elif is_local(plan.sites) and not self._called and not self.processes.id:
            self._sleep()
            return
        else:
            await self._start(plan, {certificate(name): pem for name, pem in shown.items()})
        self._led, self._shown = (plan, needs.certificates), shown

    async def _change(self, plan: Plan, shown: Mapping[str, bytes]) -> bool:
        """Whether the process that serves can go on."""
        if self.processes.is_outdated or shape(plan) != shape_of(self.processes.read(CONFIG)):
            return False
        new = {name: pem for name, pem in shown.items() if pem != self._shown.get(name)}
        try:
            await change(self.processes, tables(plan), new)
        except Unavailable as error:
            log.info("a new process has to lead to web addresses", error=str(error))
            return False
        return True

    def _planned(self, wanted: Wanted, needs: Needs) -> Plan:
        servers: dict[str, list[str]] = {}
        for site, name in sorted(self._servers):
            servers.setdefault(site, []).append(name)
        return Plan(
            sites=wanted.sites,
            servers=servers,
            spare=self._backends.spare(),
            sources=wanted.own,
            settings=needs.settings,
            plain=self._sockets.count("PLAIN"),
            secure=self._sockets.count("SECURE"),
            logged=self._requests is not None,
        )

    @cached_property
    def authority(self) -> Authority:
        """Like all about certificates it is loaded with the first web address: that is 5 MB of a daemon."""
        from worker.web.authority import Authority

        return Authority(self._durable)

    def _certificates(self, plan: Plan, needs: Needs) -> dict[str, bytes]:
        from worker.web.certificates import certificates

        wished = names(plan.sites)
        there = {name: self._shown.get(name) or self.processes.read(certificate(name)) for name in wished}
        return certificates(wished, needs, there, self.authority)

    async def _tell(self, commands: Iterable[str]) -> bool:
        """Whether the process that serves does so. Former ones hear nothing: they hand their last requests on to it."""
        if not self.processes.id:
            return False
        try:
            return not await self.processes.runtime(self.processes.id).do(commands) and bool(self.processes.id)
        except Unavailable:
            return False

    async def _start(self, plan: Plan, shown: Mapping[str, bytes]) -> None:
        """Raw lines that HAProxy refuses are left out: they are one service's, and all others' addresses are in the same configuration.

        CONFIG has its first line once a process lives by the files: a daemon that is killed before leaves it to the next one.
        """
        refused: dict[str, str] = {}
        wanted, turn = shape(plan), self._sockets.turn
        before = {name: self.processes.read(name) for name in (*files(plan, self._servers), *shown)}
        while True:
            made = files(plan, self._servers)
            self.processes.write({**made, **shown})
            try:
                await self._begin()
            except Unavailable as error:
                plan, at = without_raw(plan, made[CONFIG], error.message)
                if not at:
                    self.processes.write(before)  # what the process has that goes on
                    raise
                refused[at] = reason(error.message)
                log.warning("raw lines of a web address are left out", address=at, error=refused[at])
            else:
                break
        self.processes.write({CONFIG: wanted + made[CONFIG], REFUSED: msgspec.json.encode(refused)})
        self._handed, self.refused = turn, refused

    async def _begin(self) -> None:
        with ExitStack() as stack:
            pipe = {PIPE: stack.enter_context(self._requests.opened())} if self._requests else {}
            await self.processes.start({**self._sockets.variables(), **pipe})

    def _sleep(self) -> None:
        """Until somebody connects."""
        loop = asyncio.get_running_loop()
        self._asleep = [*self._sockets.variables().values()]
        for descriptor in self._asleep:
            loop.add_reader(descriptor, self._answer)

    def _answer(self) -> None:
        self._wake()
        self._called = True
        self._changed.set()

    def _wake(self) -> None:
        for descriptor in self._asleep:
            asyncio.get_running_loop().remove_reader(descriptor)
        self._asleep = []

    def _taken(self) -> Iterator[str]:
        return (f"{self._whose(port) or 'another program'} has port {port}" for port in sorted(self._sockets.taken))

    def _say(self, trouble: str, *, aloud: bool = True) -> None:
        if aloud and trouble and trouble != self.trouble:
            log.warning("web addresses do not lead to their services on this node", error=trouble)
        self.trouble = trouble
