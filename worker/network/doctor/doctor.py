"""The doctor itself: looks at checks when asked, and by itself in slow rounds; what differs for long enough is told or repaired.

A look beside running changes may find what is only on its way. So what differs counts when it differs at a second look a moment
later, and was wanted the same at both.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from typing import TypeVar

import structlog

from common.doctor import Difference
from common.errors import ShoalError
from worker.network.checks import Check, Facts, Source, Table, Thing, compare, difference
from worker.network.doctor import tables
from worker.network.kernel import namespaces
from worker.network.kernel.namespaces import NamespaceThreads

ROUND = 300.0  # seconds in which all checks get their turn
SETTLED = 5.0  # seconds after a start in which all is on its way yet
PAUSE = 0.25  # seconds between two checks of a round, at least
MOMENT = 0.3  # seconds between two looks
LOOKS = 5  # at things that are wanted otherwise each time
AT_ONCE = 4  # checks that are looked at together when asked
TOLD = 20  # lines of the log about one repair

T = TypeVar("T")

log = structlog.get_logger()


class Doctor:
    """`sources` name the checks there are at any time."""

    def __init__(self, threads: NamespaceThreads, sources: Sequence[Source]) -> None:
        self._threads = threads
        self._sources = sources
        self._clean: dict[str, tuple[int, Table]] = {}  # tables as they were found right, with their generation
        self.looks = 0
        self.repairs: Counter[str] = Counter()  # by the first word of the check's name
        self._left: dict[str, int] = {}  # differences that the last repair did not remove, by the check's name

    @property
    def left(self) -> int:
        """How many differences stay although a repair was tried."""
        return sum(self._left.values())

    async def examine(self, networks: Collection[str] | None = None, *, repair: bool = False) -> list[Difference]:
        """What differs, of the networks with these ids or (None) of all and of the whole node. Nothing is assumed to be right
        because it was before. Those that were repaired are told, too."""
        self._clean.clear()
        wanted = [c for c in self._checks() if networks is None or c.networks & set(networks)]
        if repair:  # in order: ports need their bridge
            found = [await self._examine(check, repair=True) for check in wanted]
        else:
            free = asyncio.Semaphore(AT_ONCE)
            found = await asyncio.gather(*(self._in_turn(check, free) for check in wanted))
        return [difference for differences in found for difference in differences]

    async def run(self) -> None:
        """Look after everything in turn, for ever: without delay at the start, and where something was wrong."""
        hurry = True
        await asyncio.sleep(SETTLED)
        while True:
            checks = [check for check in self._checks() if check.automatic]
            self._clean = {check.name: self._clean[check.name] for check in checks if check.name in self._clean}
            self._left = {check.name: self._left[check.name] for check in checks if check.name in self._left}
            pause = PAUSE if hurry else max(PAUSE, ROUND / (len(checks) + 1))
            hurry = False
            await asyncio.sleep(pause)
            for check in checks:
                hurry = bool(await self._examine(check, repair=True)) or hurry
                await asyncio.sleep(PAUSE if hurry else pause)

    async def _in_turn(self, check: Check, free: asyncio.Semaphore) -> list[Difference]:
        async with free:
            return await self._examine(check, repair=False)

    def _checks(self) -> Iterator[Check]:
        for source in self._sources:
            yield from source()

    async def _examine(self, check: Check, *, repair: bool) -> list[Difference]:
        """A check that fails is a difference, too: it is about what cannot be read."""
        try:
            wrong = await self._confirmed(check)
            if not wrong:
                self._left.pop(check.name, None)
            if not wrong or not repair:
                return [difference(thing, text) for thing, text in wrong.items()]
            await check.repair()
            left = await self._confirmed(check)
        except (ShoalError, OSError) as error:
            if repair:
                self._left[check.name] = 1
            thing = Thing("", check.name)
            return [difference(thing, f"{check.name} cannot be examined: {error}")]
        self._left[check.name] = len(left)
        self._note(check, {thing: text for thing, text in wrong.items() if thing not in left})
        return [difference(thing, text, repaired=thing not in left) for thing, text in wrong.items()]

    def _note(self, check: Check, repaired: dict[Thing, str]) -> None:
        self.repairs[check.name.split()[0]] += len(repaired)
        for thing, text in [*repaired.items()][:TOLD]:
            log.warning("the network was repaired", network=thing.network, difference=text)
        if len(repaired) > TOLD:
            log.warning("the network was repaired", check=check.name, more=len(repaired) - TOLD)

    async def _confirmed(self, check: Check) -> dict[Thing, str]:
        """What differs at each of several looks: two, or more while what is wanted changes."""
        before, wrong = await self._look(check)
        for _ in range(LOOKS):
            if not wrong:
                return {}
            await asyncio.sleep(MOMENT)
            wanted, again = await self._look(check)
            wrong = {thing: text for thing, text in again.items() if thing in wrong}
            if wanted == before:
                break
            before = wanted
        return wrong

    async def _look(self, check: Check) -> tuple[Facts | Table | None, dict[Thing, str]]:
        wanted = check.wanted()
        if wanted is None:
            return None, {}
        self.looks += 1
        try:
            if isinstance(wanted, Table):
                return wanted, await self._compare_table(check, wanted)
            if check.ask is not None:
                found = await check.ask()
                return wanted, compare(wanted, found) if found is not None else {}
            return wanted, compare(wanted, await self._threads.run(partial(_there, check, check.read)))
        except FileNotFoundError:
            if check.namespace is None or check.namespace.exists():
                raise
            return None, {}  # its sandbox was closed meanwhile

    async def _compare_table(self, check: Check, wanted: Table) -> dict[Thing, str]:
        """Without reading it where nothing has changed since it was found right."""
        generation = await self._threads.run(partial(_there, check, tables.generation))
        if self._clean.get(check.name) == (generation, wanted):
            return {}
        should = await self._threads.run(partial(tables.wanted, wanted))
        found = await self._threads.run(partial(_there, check, partial(tables.read, wanted)))
        wrong = compare(should, found) if found else compare(tables.itself(wanted), found)
        self._clean.pop(check.name, None)
        if not wrong:
            self._clean[check.name] = (generation, wanted)
        return wrong


def _there(check: Check, read: Callable[[], T]) -> T:
    return read() if check.namespace is None else namespaces.run_in(check.namespace, read)
