"""Rations the event loop's time among clients that have not authenticated, so that heartbeats and leases do not wait for them.

1. All anonymous work of a process, on any port, runs in short steps that draw on one credit. The credit grows by `LOOP_SHARE` of the
   time that passes, up to `MAX_CREDIT`. Without credit, steps wait.
2. Waiting steps take turns by source address, so one source's flood delays another source by one step.
3. Sources that have authenticated before take turns with all other sources together, so a flood from many addresses does not
   lock out nodes and users. Likewise, open connections take turns with new ones, so handshakes finish under overload.
4. A client that authenticates is refunded.
"""

from __future__ import annotations

import asyncio
import ipaddress
import math
from collections import OrderedDict
from collections.abc import Callable
from typing import NamedTuple
from weakref import WeakKeyDictionary

LOOP_SHARE = 0.25
MAX_CREDIT = 0.01  # seconds; about the longest that anonymous work delays one iteration of the loop
_MAX_DEBT = 0.1  # seconds; a step can only seem longer if the process was descheduled during it
_MAX_KNOWN_SOURCES = 10_000
_IPV6_SOURCE_PREFIX = 64  # one subscriber has at least this network

Step = Callable[[], None]


def source_of_address(address: str) -> str:
    """Return what the limits apply to: an IPv4 address, or an IPv6 address's network."""
    address = address.removeprefix("::ffff:")
    if ":" not in address:
        return address
    return str(ipaddress.ip_network((address.partition("%")[0], _IPV6_SOURCE_PREFIX), strict=False))


def source_of_transport(transport: asyncio.BaseTransport) -> str:
    peer = transport.get_extra_info("peername")  # None if the client has already reset the connection
    return source_of_address(peer[0] if peer else "")


class _Lane(NamedTuple):
    is_known_source: bool
    is_new_connection: bool


class AnonymousBudget:
    """Runs steps while there is credit. Each step reports its own cost with `charge`, and must not raise."""

    def __init__(self) -> None:
        self._credit = MAX_CREDIT
        self._refilled_at = -math.inf
        self._lanes: OrderedDict[_Lane, OrderedDict[str, OrderedDict[Step, None]]] = OrderedDict()  # next first
        self._waiting: dict[Step, tuple[_Lane, str]] = {}
        self._known_sources: OrderedDict[str, None] = OrderedDict()  # least recently authenticated first
        self._is_scheduled = False

    def submit(self, source: str, step: Step, *, is_new_connection: bool) -> None:
        """Run `step` now, or when it is its turn."""
        self._refill()
        if self._credit > 0 and not self._waiting:
            step()
            return

        lane = _Lane(source in self._known_sources, is_new_connection)
        self._waiting[step] = (lane, source)
        self._lanes.setdefault(lane, OrderedDict()).setdefault(source, OrderedDict())[step] = None
        self._schedule()

    def withdraw(self, step: Step) -> None:
        """Remove a step if it is waiting."""
        if step not in self._waiting:
            return
        lane, source = self._waiting.pop(step)
        sources = self._lanes[lane]
        del sources[source][step]
        if not sources[source]:
            del sources[source]
        if not sources:
            del self._lanes[lane]

    async def wait_for_turn(self, source: str, cost: float) -> None:
        """Wait until a new connection may cause `cost` seconds of work that cannot be measured."""
        turn = asyncio.Event()

        def take_turn() -> None:
            self.charge(cost)
            turn.set()

        self.submit(source, take_turn, is_new_connection=True)
        try:
            await turn.wait()
        finally:
            self.withdraw(take_turn)

    def charge(self, seconds: float) -> None:
        self._credit = max(self._credit - seconds, -_MAX_DEBT)

    def record_authentication(self, source: str, refund: float) -> None:
        self._credit = min(self._credit + refund, MAX_CREDIT)
        self._known_sources[source] = None
        self._known_sources.move_to_end(source)
        if len(self._known_sources) > _MAX_KNOWN_SOURCES:
            self._known_sources.popitem(last=False)

    def _refill(self) -> None:
        now = asyncio.get_running_loop().time()
        self._credit = min(self._credit + (now - self._refilled_at) * LOOP_SHARE, MAX_CREDIT)
        self._refilled_at = now

    def _schedule(self) -> None:
        if self._waiting and not self._is_scheduled:
            self._is_scheduled = True
            delay = max(-self._credit, 0.0) / LOOP_SHARE
            asyncio.get_running_loop().call_later(delay + 0.001, self._run_waiting_steps)

    def _run_waiting_steps(self) -> None:
        self._is_scheduled = False
        self._refill()
        while self._waiting and self._credit > 0:
            self._take_next_step()()
        self._schedule()

    def _take_next_step(self) -> Step:
        lane, sources = next(iter(self._lanes.items()))
        source, steps = next(iter(sources.items()))
        step = next(iter(steps))
        self._lanes.move_to_end(lane)
        sources.move_to_end(source)
        self.withdraw(step)
        return step


class AnonymousConnections:
    """Holds up to `limit` connections, each as the function that aborts it. Beyond that, the source with the most loses its oldest."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._count = 0
        self._by_source: dict[str, dict[Callable[[], None], None]] = {}  # oldest first
        self._sources_by_count: dict[int, OrderedDict[str, None]] = {}  # so that no eviction scans all sources

    def add(self, source: str, abort: Callable[[], None]) -> None:
        connections = self._by_source.setdefault(source, {})
        connections[abort] = None
        self._rank_source(source, len(connections) - 1, len(connections))
        self._count += 1
        if self._count <= self._limit:
            return

        largest = next(iter(self._sources_by_count[max(self._sources_by_count)]))
        abort_oldest = next(iter(self._by_source[largest]))
        self.discard(largest, abort_oldest)
        abort_oldest()

    def discard(self, source: str, abort: Callable[[], None]) -> None:
        connections = self._by_source.get(source, {})
        if abort not in connections:
            return
        del connections[abort]
        self._rank_source(source, len(connections) + 1, len(connections))
        self._count -= 1
        if not connections:
            del self._by_source[source]

    def abort_all(self) -> None:
        aborts = [abort for connections in self._by_source.values() for abort in connections]
        for abort in aborts:
            abort()

    def _rank_source(self, source: str, old_count: int, new_count: int) -> None:
        if old_count:
            del self._sources_by_count[old_count][source]
            if not self._sources_by_count[old_count]:
                del self._sources_by_count[old_count]
        if new_count:
            self._sources_by_count.setdefault(new_count, OrderedDict())[source] = None


_budgets: WeakKeyDictionary[asyncio.AbstractEventLoop, AnonymousBudget] = WeakKeyDictionary()


def running_loop_budget() -> AnonymousBudget:
    """Return the one budget that all servers on the running event loop share."""
    loop = asyncio.get_running_loop()
    if loop not in _budgets:
        _budgets[loop] = AnonymousBudget()
    return _budgets[loop]
