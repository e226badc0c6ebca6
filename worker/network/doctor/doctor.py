"""Runs the network checks, on demand and in a slow background scan, and reports or repairs persistent differences.

A check can observe a change that is still in progress. A difference therefore counts only if a second comparison shortly
afterward confirms it and the desired state was the same both times.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import closing
from functools import partial
from typing import TypeVar

import structlog

from common.aio.timeouts import sleep_aligned
from common.errors import ShoalError
from common.protocol.doctor import NetworkDifference
from worker.network.checks import (
    CheckedNetworkResource,
    CheckSource,
    Facts,
    NetworkDriftCheck,
    NftTable,
    diff_network_state,
    make_network_difference,
)
from worker.network.doctor import tables
from worker.network.kernel import namespaces
from worker.network.kernel.namespaces import NetnsThreadPool
from worker.network.kernel.nft_monitor import RulesetMonitor

SCAN_PERIOD = 300.0  # seconds for one pass over all checks
FLUSH_POLL_INTERVAL = 1.0  # minimum seconds between checks
STARTUP_DELAY = 5.0  # seconds to let the network converge after startup
MIN_CHECK_INTERVAL = 0.25  # seconds
RECHECK_DELAY = 0.3  # seconds before a difference is checked again
MAX_RECHECKS = 5  # caps the rechecks if the desired state keeps changing
MAX_CONCURRENT_CHECKS = 4  # for on-demand runs
MAX_LOGGED_DIFFERENCES = 20  # per repair

T = TypeVar("T")

log = structlog.get_logger()


class NetworkDoctor:
    """Detects and repairs network drift. `sources` return the current checks."""

    def __init__(self, threads: NetnsThreadPool, sources: Sequence[CheckSource]) -> None:
        self._threads = threads
        self._sources = sources
        self._verified_tables: dict[str, tuple[int, NftTable]] = {}  # last matching (generation, table)
        self.comparison_count = 0
        self.repairs: Counter[str] = Counter()  # by the first word of the check's name, which is a metric label value
        self._unrepaired: dict[str, int] = {}  # unrepaired differences, by check name

    @property
    def unrepaired_count(self) -> int:
        """Return the number of differences that remain after a repair attempt."""
        return sum(self._unrepaired.values())

    async def run_checks(
        self, networks: Collection[str] | None = None, *, repair: bool = False
    ) -> list[NetworkDifference]:
        """Check the networks with these IDs (None: the whole node), bypassing the cache. The result includes repaired differences."""
        self._verified_tables.clear()
        checks = [c for c in self._current_checks() if networks is None or c.networks & set(networks)]
        if repair:  # sequential: a port needs its bridge repaired first
            results = [await self._run_check(check, repair=True) for check in checks]
        else:
            slots = asyncio.Semaphore(MAX_CONCURRENT_CHECKS)
            results = await asyncio.gather(*(self._run_check_limited(check, slots) for check in checks))
        return [difference for differences in results for difference in differences]

    async def run(self) -> None:
        """Run the automatic checks forever. The scan speeds up at startup and after it finds a difference."""
        fast = True
        await asyncio.sleep(STARTUP_DELAY)
        while True:
            checks = [check for check in self._current_checks() if check.automatic]
            self._verified_tables = {
                check.name: self._verified_tables[check.name] for check in checks if check.name in self._verified_tables
            }
            self._unrepaired = {
                check.name: self._unrepaired[check.name] for check in checks if check.name in self._unrepaired
            }
            interval = MIN_CHECK_INTERVAL if fast else max(MIN_CHECK_INTERVAL, SCAN_PERIOD / (len(checks) + 1))
            fast = False
            await asyncio.sleep(interval)
            for check in checks:
                fast = bool(await self._run_check(check, repair=True)) or fast
                await asyncio.sleep(MIN_CHECK_INTERVAL if fast else interval)

    async def watch_for_flush(self, table: str) -> None:
        """Restore all of the host's tables when `table` disappears. Reloading a firewall often runs `nft flush ruleset`."""
        with closing(
            await self._threads.run(partial(RulesetMonitor, asyncio.Event()), RulesetMonitor.close)
        ) as monitor:
            while True:
                await sleep_aligned(FLUSH_POLL_INTERVAL)
                monitor.arm()
                if await self._threads.run(partial(tables.has_inet_table, table)):
                    await monitor.wait(SCAN_PERIOD)
                else:
                    await self.repair_host_tables()

    async def repair_host_tables(self) -> None:
        on_host = (check for check in self._current_checks() if check.namespace is None)
        checks = [check for check in on_host if isinstance(check.desired(), NftTable)]
        await asyncio.gather(*(self._run_check(check, repair=True) for check in checks))

    async def _run_check_limited(self, check: NetworkDriftCheck, slots: asyncio.Semaphore) -> list[NetworkDifference]:
        async with slots:
            return await self._run_check(check, repair=False)

    def _current_checks(self) -> Iterator[NetworkDriftCheck]:
        for source in self._sources:
            yield from source()

    async def _run_check(self, check: NetworkDriftCheck, *, repair: bool) -> list[NetworkDifference]:
        """Run one check and optionally repair it. An error in the check is reported as a difference."""
        try:
            drift = await self._confirmed_differences(check)
            if not drift:
                self._unrepaired.pop(check.name, None)
            if not drift or not repair:
                return [make_network_difference(resource, text) for resource, text in drift.items()]
            await check.repair()
            remaining = await self._confirmed_differences(check)
        except (ShoalError, OSError) as error:
            if repair:
                self._unrepaired[check.name] = 1
            resource = CheckedNetworkResource("", check.name)
            return [make_network_difference(resource, f"failed to check {check.name}: {error}")]
        self._unrepaired[check.name] = len(remaining)
        self._record_repairs(check, {resource: text for resource, text in drift.items() if resource not in remaining})
        return [
            make_network_difference(resource, text, repaired=resource not in remaining)
            for resource, text in drift.items()
        ]

    def _record_repairs(self, check: NetworkDriftCheck, repaired: dict[CheckedNetworkResource, str]) -> None:
        self.repairs[check.name.split()[0]] += len(repaired)
        for resource, text in [*repaired.items()][:MAX_LOGGED_DIFFERENCES]:
            log.warning("repaired network drift", network=resource.network, difference=text)
        if len(repaired) > MAX_LOGGED_DIFFERENCES:
            log.warning("repaired network drift", check=check.name, more=len(repaired) - MAX_LOGGED_DIFFERENCES)

    async def _confirmed_differences(self, check: NetworkDriftCheck) -> dict[CheckedNetworkResource, str]:
        """Return the differences found by two consecutive comparisons. Compare again while the desired state keeps changing."""
        previous, drift = await self._compare_once(check)
        for _ in range(MAX_RECHECKS):
            if not drift:
                return {}
            await asyncio.sleep(RECHECK_DELAY)
            desired, latest = await self._compare_once(check)
            drift = {resource: text for resource, text in latest.items() if resource in drift}
            if desired == previous:
                break
            previous = desired
        return drift

    async def _compare_once(
        self, check: NetworkDriftCheck
    ) -> tuple[Facts | NftTable | None, dict[CheckedNetworkResource, str]]:
        desired = check.desired()
        if desired is None:
            return None, {}
        self.comparison_count += 1
        try:
            if isinstance(desired, NftTable):
                return desired, await self._compare_table(check, desired)
            if check.fetch is not None:
                observed = await check.fetch()
                return desired, diff_network_state(desired, observed) if observed is not None else {}
            return desired, diff_network_state(
                desired, await self._threads.run(partial(_run_in_check_namespace, check, check.read))
            )
        except FileNotFoundError:
            if check.namespace is None or check.namespace.exists():
                raise
            return None, {}  # the sandbox was closed in the meantime

    async def _compare_table(self, check: NetworkDriftCheck, table: NftTable) -> dict[CheckedNetworkResource, str]:
        """Compare an nftables table. Skip reading it if neither the ruleset nor the desired table has changed since the last match."""
        generation = await self._threads.run(partial(_run_in_check_namespace, check, tables.nft_ruleset_generation))
        if self._verified_tables.get(check.name) == (generation, table):
            return {}
        desired = await self._threads.run(partial(tables.desired_nft_state, table))
        observed = await self._threads.run(
            partial(_run_in_check_namespace, check, partial(tables.read_nft_state, table))
        )
        drift = (
            diff_network_state(desired, observed)
            if observed
            else diff_network_state(tables.nft_table_existence_state(table), observed)
        )
        self._verified_tables.pop(check.name, None)
        if not drift:
            self._verified_tables[check.name] = (generation, table)
        return drift


def _run_in_check_namespace(check: NetworkDriftCheck, read: Callable[[], T]) -> T:
    return read() if check.namespace is None else namespaces.run_in_netns(check.namespace, read)
