"""Keeps the servers of the active HAProxy process in line with the ready tasks, through its runtime API.

Draining processes need no updates, because they forward their last requests to the active one.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from itertools import cycle

from common.errors import Unavailable
from worker.network.kernel.sock_diag import abort_unresponsive_connections
from worker.proxy.backends import haproxy_add_server_commands
from worker.proxy.layout import HELD_BACKENDS_FILE, PREFERRED_SERVERS_MAP
from worker.proxy.process import HAPROXY_UID, HAProxyProcesses
from worker.proxy.sites import ProxySite, TaskWeights
from worker.proxy.slots import (
    FREE_SLOT,
    ServerSlots,
    assign_server_slots,
    find_preferred_servers,
    removed_route_slots,
    server_slot_update_commands,
)
from worker.proxy.version import HAProxyVersion

IDLE_CLOSE_INTERVAL = 0.2  # seconds between attempts to close the connections to a removed task


class ProxyServers:
    """Tracks the server `slots`, the preferred servers, and the backends that hold requests while they have no server."""

    def __init__(self, processes: HAProxyProcesses) -> None:
        self._processes = processes
        self._held: frozenset[str] | None = frozenset()  # None if the active process's list is unknown
        self._preferred: dict[str, str] | None = {}  # likewise
        self._freed: ServerSlots = {}  # the last task of each free slot that may still have connections to it
        self._has_freed = asyncio.Event()
        self._lock = asyncio.Lock()
        self._knows_slots = True
        self.slots: ServerSlots = {}

    def adopt(self) -> None:
        """Record that the active process's servers are unknown, as after a daemon restart. Call `read_adopted_slots` before an `update`."""
        self._knows_slots = False
        self._held = None
        self._preferred = None

    async def read_adopted_slots(self) -> None:
        """Read the slots from the active process, unless they are known. Raises Unavailable if it does not respond."""
        async with self._lock:
            await self._read_slots()

    async def _read_slots(self) -> None:
        if not self._knows_slots and self._processes.pid:
            self.slots = await self._processes.runtime_api(self._processes.pid).get_servers()
        self._knows_slots = True

    def clear(self) -> None:
        self._knows_slots = True
        self.slots, self._held = {}, frozenset()
        self._preferred = {}

    @asynccontextmanager
    async def update(
        self,
        sites: Sequence[ProxySite],
        tasks: TaskWeights,
        held: frozenset[str],
        preferred_addresses: Mapping[str, set[str]],
        version: HAProxyVersion,
    ) -> AsyncIterator[bool]:
        """Apply the tasks, and yield whether the active process accepted them. The caller then applies the routes.

        The servers of removed routes are disabled only afterward, when a shorter path may serve their requests.
        """
        async with self._lock:
            accepted, removed = await self._apply_tasks(sites, tasks, held, preferred_addresses, version)
        try:
            yield accepted
        finally:
            await self.disable(removed)

    async def send_tasks(
        self,
        sites: Sequence[ProxySite],
        tasks: TaskWeights,
        held: frozenset[str],
        preferred_addresses: Mapping[str, set[str]],
        version: HAProxyVersion,
    ) -> ServerSlots:
        """Apply the tasks while an `update` is delayed, and return the servers of removed routes, which remain enabled.

        Raises Unavailable if the active process does not respond.
        A process that is starting has older servers, and can take over at any time. So the slots are read before, and again afterward.
        """
        async with self._lock:
            self.adopt()
            try:
                await self._read_slots()
                _, removed = await self._apply_tasks(sites, tasks, held, preferred_addresses, version)
            finally:
                self.adopt()
        return removed

    async def disable(self, servers: ServerSlots) -> None:
        await self._send([*server_slot_update_commands(servers, {})])

    async def _apply_tasks(
        self,
        sites: Sequence[ProxySite],
        tasks: TaskWeights,
        held: frozenset[str],
        preferred_addresses: Mapping[str, set[str]],
        version: HAProxyVersion,
    ) -> tuple[bool, ServerSlots]:
        """Return whether the active process accepted the tasks, and the servers of removed routes, which remain enabled."""
        before, self.slots = self.slots, assign_server_slots(tasks, self.slots)
        removed = removed_route_slots(before, self.slots)
        remaining = {key: server for key, server in before.items() if key not in removed}
        self._processes.write_files({HELD_BACKENDS_FILE: "".join(f"{name}\n" for name in sorted(held)).encode()})
        held_before, self._held = self._held, held
        add_preferred, remove_preferred = self._record_preferred(preferred_addresses)
        accepted = await self._send(
            (
                *_add_held_commands(held_before, held),  # first, so that no request finds the backend empty
                *haproxy_add_server_commands(sites, before, self.slots, version),
                *add_preferred,
                *server_slot_update_commands(remaining, self.slots),
                *remove_preferred,
                *(f"del acl {HELD_BACKENDS_FILE} {name}" for name in (held_before or held) - held),
            )
        )
        self._freed |= {key: server for key, server in remaining.items() if server.target and self._is_free(key)}
        if self._freed:
            self._has_freed.set()
        return accepted, removed

    def _record_preferred(self, addresses: Mapping[str, set[str]]) -> tuple[list[str], list[str]]:
        """Save the preferred servers. Return the commands to send before a new task is enabled, and after an old one is disabled."""
        before = self._preferred or {}
        after = find_preferred_servers(self.slots, addresses)
        additions = [f"clear map {PREFERRED_SERVERS_MAP}"] if self._preferred is None else []
        for site, name in after.items() - before.items():
            verb = "set" if site in before else "add"
            additions.append(f"{verb} map {PREFERRED_SERVERS_MAP} {site} {name}")
        removals = [f"del map {PREFERRED_SERVERS_MAP} {site}" for site in before if site not in after]

        lines = "".join(f"{site} {name}\n" for site, name in after.items())
        self._processes.write_files({PREFERRED_SERVERS_MAP: lines.encode()})
        self._preferred = after
        return additions, removals

    async def release_removed_tasks(self) -> None:
        """Close the connections to removed tasks as their requests finish, until canceled.

        A task is not stopped while it has connections (worker/agent/networks/draining.py), and HAProxy would keep them in its pool for many
        seconds. It has no command for this, but it empties a server's pool whenever the server's address changes.

        A request to a node that has lost power would never finish. Its connection is aborted, which makes HAProxy retry it.
        """
        for port in cycle((2, 3)):
            await self._has_freed.wait()
            await asyncio.sleep(IDLE_CLOSE_INTERVAL)
            async with self._lock:
                freed = {key: task for key, task in self._freed.items() if self._is_free(key)}
                self._freed = {key: freed[key] for key in await self._find_busy_slots(freed)}
                await self._send(f"set server {site}/{name} addr 0.0.0.0 port {port}" for site, name in freed)
                if not self._freed:
                    self._has_freed.clear()
            for address, task_port in {task.split_target() for task in self._freed.values()}:
                await asyncio.to_thread(abort_unresponsive_connections, address, task_port, HAPROXY_UID)

    def _is_free(self, key: tuple[str, str]) -> bool:
        return self.slots.get(key) == FREE_SLOT

    async def _find_busy_slots(self, keys: Collection[tuple[str, str]]) -> set[tuple[str, str]]:
        busy: set[tuple[str, str]] = set()
        with suppress(Unavailable):
            for site in {site for site, _ in keys}:
                rows = await self._processes.runtime_api(self._processes.pid).get_counters(backend=site)
                busy.update((site, row["svname"]) for row in rows if int(row["scur"]))
        return busy.intersection(keys)

    async def _send(self, commands: Iterable[str]) -> bool:
        """Send commands to the active process and return whether it accepted all of them."""
        if not self._processes.pid:
            return False
        try:
            errors = await self._processes.runtime_api(self._processes.pid).run_commands(commands)
        except Unavailable:
            return False
        return not errors and bool(self._processes.pid)


def _add_held_commands(before: frozenset[str] | None, after: frozenset[str]) -> Iterator[str]:
    if before is None:
        yield f"clear acl {HELD_BACKENDS_FILE}"
    yield from (f"add acl {HELD_BACKENDS_FILE} {name}" for name in after - (before or frozenset()))
