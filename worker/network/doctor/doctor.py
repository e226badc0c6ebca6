"""Runs the network checks, on demand and in a slow background scan, and reports or repairs persistent differences.

A check can observe a change that is still in progress. A difference therefore counts only if a second comparison shortly
afterward confirms it and the desired state was the same both times.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from typing import TypeVar

import structlog

from common.errors import ShoalError
from common.protocol.doctor import Difference
from worker.network.checks import Check, CheckSource, Facts, NftTable, Resource, diff_facts, make_difference
from worker.network.doctor import tables
from worker.network.kernel import namespaces
from worker.network.kernel.namespaces import NamespaceThreads

SCAN_PERIOD = 300.0  # seconds for one pass over all checks
STARTUP_DELAY = 5.0  # seconds to let the network converge after startup
MIN_CHECK_INTERVAL = 0.25  # seconds
RECHECK_DELAY = 0.3  # seconds before a difference is checked again
MAX_RECHECKS = 5  # limit while the desired state keeps changing
MAX_CONCURRENT_CHECKS = 4  # for on-demand runs
MAX_LOGGED_DIFFERENCES = 20  # per repair

T = TypeVar("T")

log = structlog.get_logger()


class NetworkDoctor:
    """Detects and repairs network drift. `sources` return the current checks."""

    def __init__(self, threads: NamespaceThreads, sources: Sequence[CheckSource]) -> None:
        self._threads = threads
        self._sources = sources
        self._verified_tables: dict[str, tuple[int, NftTable]] = {}  # last matching (generation, table)
        self.comparison_count = 0
        self.repairs: Counter[str] = Counter()  # by the first word of the check's name
        self._unrepaired: dict[str, int] = {}  # unrepaired differences, by check name

    @property
    def unrepaired_count(self) -> int:
        """Return the number of differences that remain after a repair attempt."""
        return sum(self._unrepaired.values())

    async def run_checks(self, networks: Collection[str] | None = None, *, repair: bool = False) -> list[Difference]:
        """Return the differences, including repaired ones, for the networks with these IDs, or for the whole node if None.

        Cached results are discarded first.
        """
        self._verified_tables.clear()
        wanted = [c for c in self._current_checks() if networks is None or c.networks & set(networks)]
        if repair:  # sequential: a port needs its bridge repaired first
            found = [await self._run_check(check, repair=True) for check in wanted]
        else:
            free = asyncio.Semaphore(MAX_CONCURRENT_CHECKS)
            found = await asyncio.gather(*(self._run_check_limited(check, free) for check in wanted))
        return [difference for differences in found for difference in differences]

    async def run(self) -> None:
        """Run the automatic checks forever. The scan speeds up at startup and after it finds a difference."""
        hurry = True
        await asyncio.sleep(STARTUP_DELAY)
        while True:
            checks = [check for check in self._current_checks() if check.automatic]
            self._verified_tables = {
                check.name: self._verified_tables[check.name] for check in checks if check.name in self._verified_tables
            }
            self._unrepaired = {
                check.name: self._unrepaired[check.name] for check in checks if check.name in self._unrepaired
            }
            pause = MIN_CHECK_INTERVAL if hurry else max(MIN_CHECK_INTERVAL, SCAN_PERIOD / (len(checks) + 1))
            hurry = False
            await asyncio.sleep(pause)
            for check in checks:
                hurry = bool(await self._run_check(check, repair=True)) or hurry
                await asyncio.sleep(MIN_CHECK_INTERVAL if hurry else pause)

    async def _run_check_limited(self, check: Check, free: asyncio.Semaphore) -> list[Difference]:
        async with free:
            return await self._run_check(check, repair=False)

    def _current_checks(self) -> Iterator[Check]:
        for source in self._sources:
            yield from source()

    async def _run_check(self, check: Check, *, repair: bool) -> list[Difference]:
        """Run one check and optionally repair it. An error in the check is reported as a difference."""
        try:
            wrong = await self._confirmed_differences(check)
            if not wrong:
                self._unrepaired.pop(check.name, None)
            if not wrong or not repair:
                return [make_difference(thing, text) for thing, text in wrong.items()]
            await check.repair()
            left = await self._confirmed_differences(check)
        except (ShoalError, OSError) as error:
            if repair:
                self._unrepaired[check.name] = 1
            thing = Resource("", check.name)
            return [make_difference(thing, f"{check.name} cannot be examined: {error}")]
        self._unrepaired[check.name] = len(left)
        self._record_repairs(check, {thing: text for thing, text in wrong.items() if thing not in left})
        return [make_difference(thing, text, repaired=thing not in left) for thing, text in wrong.items()]

    def _record_repairs(self, check: Check, repaired: dict[Resource, str]) -> None:
        self.repairs[check.name.split()[0]] += len(repaired)
        for thing, text in [*repaired.items()][:MAX_LOGGED_DIFFERENCES]:
            log.warning("the network was repaired", network=thing.network, difference=text)
        if len(repaired) > MAX_LOGGED_DIFFERENCES:
            log.warning("the network was repaired", check=check.name, more=len(repaired) - MAX_LOGGED_DIFFERENCES)

    async def _confirmed_differences(self, check: Check) -> dict[Resource, str]:
        """Return the differences that persist over two comparisons, or over more while the desired state keeps changing."""
        before, wrong = await self._compare_once(check)
        for _ in range(MAX_RECHECKS):
            if not wrong:
                return {}
            await asyncio.sleep(RECHECK_DELAY)
            wanted, again = await self._compare_once(check)
            wrong = {thing: text for thing, text in again.items() if thing in wrong}
            if wanted == before:
                break
            before = wanted
        return wrong

    async def _compare_once(self, check: Check) -> tuple[Facts | NftTable | None, dict[Resource, str]]:
        wanted = check.wanted()
        if wanted is None:
            return None, {}
        self.comparison_count += 1
        try:
            if isinstance(wanted, NftTable):
                return wanted, await self._compare_table(check, wanted)
            if check.ask is not None:
                found = await check.ask()
                return wanted, diff_facts(wanted, found) if found is not None else {}
            return wanted, diff_facts(
                wanted, await self._threads.run(partial(_run_in_check_namespace, check, check.read))
            )
        except FileNotFoundError:
            if check.namespace is None or check.namespace.exists():
                raise
            return None, {}  # the sandbox was closed in the meantime

    async def _compare_table(self, check: Check, wanted: NftTable) -> dict[Resource, str]:
        """Compare an nftables table. Skip reading it if neither the ruleset nor the desired table has changed since the last match."""
        generation = await self._threads.run(partial(_run_in_check_namespace, check, tables.ruleset_generation))
        if self._verified_tables.get(check.name) == (generation, wanted):
            return {}
        should = await self._threads.run(partial(tables.desired_facts, wanted))
        found = await self._threads.run(partial(_run_in_check_namespace, check, partial(tables.read_facts, wanted)))
        wrong = diff_facts(should, found) if found else diff_facts(tables.existence_facts(wanted), found)
        self._verified_tables.pop(check.name, None)
        if not wrong:
            self._verified_tables[check.name] = (generation, wanted)
        return wrong


def _run_in_check_namespace(check: Check, read: Callable[[], T]) -> T:
    return read() if check.namespace is None else namespaces.run_in(check.namespace, read)
