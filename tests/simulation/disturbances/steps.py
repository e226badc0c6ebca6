"""Performs the steps of a sequence. The step `stall-disk node2 12` calls `do_stall_disk("node2", "12")`."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from functools import partial

from common.disk_settings import parse_disk_amount
from common.model import Task
from common.model.volume_placement import MAX_REPLICATION_LAG
from common.settings import DaemonSettings
from tests.harness.stop_exceptions import StopException
from tests.simulation.disturbances.application import LONG_JOBS, MIGRATION, OWNER, SITE, STORE
from tests.simulation.disturbances.convergence import Convergence
from tests.simulation.disturbances.deadlines import OUTAGE_FAILOVER_AFTER, DeadlineMonitor
from tests.simulation.disturbances.grants import Grants
from tests.simulation.disturbances.oracle import APPLIED
from tests.simulation.disturbances.processes import Process
from tests.simulation.disturbances.world import World
from worker.disk.pressure import has_disk_pressure

BLOCKED_DRAIN_TIME = 20.0  # seconds for which a drain that cannot get its image is watched
EXACT = "exact"  # as its last word, runs a step with `poll=0`
EXACT_TIMING_DELAY = 1.0  # seconds until all stretched timers have fired
DEPLOYING_STEPS = ("deploy", "deploy-during", "low-disk", "fail-registry")  # these replace the site's tasks on purpose
SLOW_MIGRATION_TIME = 40.0  # seconds
PROMISE_RELEASE_TIME = 1.0  # seconds after its reconnection in which a primary gives up a promise
LAG_REPORT_TIME = 30.0  # seconds after a cut until the managers know that the syncs fail
REGISTRY_STATUSES = {"denies": 401, "forgets": 404}
LOW_DISK = os.statvfs_result((4096, 4096, 10_000_000, 475_000, 475_000, 2_500_000, 2_000_000, 2_000_000, 0, 255))


class Steps:
    def __init__(self, world: World) -> None:
        self._world = world
        self._oracle = world.oracle
        self._convergence = Convergence(world)
        self._deadlines = DeadlineMonitor(world)
        self._grants = Grants(world)

    async def install(self, managers: Sequence[str], store_host: str, job_host: str) -> None:
        world = self._world
        await world.create_cluster(managers)
        await self._convergence.wait_until("cluster-recovers", self._convergence.explain_unready_node)
        async with self._scheduling_only_on(store_host):
            await world.apply_spec(world.application.store())
            await self._convergence.wait_until("deploy-works", lambda: self._convergence.explain_unscheduled(STORE))
        async with self._scheduling_only_on(job_host):
            for name in LONG_JOBS:
                await world.run_job(name)
                await self._convergence.wait_until("deploy-works", partial(self._convergence.explain_unscheduled, name))
            for name in world.application.extras:
                await world.apply_spec(world.application.extra(name))
                await self._convergence.wait_until("deploy-works", partial(self._convergence.explain_unscheduled, name))
        await world.apply_spec(world.application.site())
        await self._convergence.wait_for_recovery()
        self._oracle.started.clear()
        world.outside.spawn(self._deadlines.run())

    async def perform(self, step: str) -> None:
        name, *arguments = step.split()
        if arguments[-1:] == [EXACT]:
            with self._world.loop.exact_timing():
                await asyncio.sleep(EXACT_TIMING_DELAY)
                await self.perform(step.removesuffix(EXACT))
            return

        self._deadlines.start_step(is_watched=name not in DEPLOYING_STEPS)
        await getattr(self, f"do_{name.replace('-', '_')}")(*arguments)
        await self._convergence.wait_for_recovery()
        APPLIED[name] += 1
        self._oracle.end_step()

    # -- disturbances

    async def do_stall_daemon(self, host: str, seconds: str) -> None:
        self._grants.grant_for_daemon_stall(host, float(seconds))
        await self._stall(self._world.daemons[host].process, float(seconds))

    async def do_stall_manager(self, host: str, seconds: str) -> None:
        await self._stall(self._world.managers[host].process, float(seconds))

    async def _stall(self, process: Process, seconds: float) -> None:
        process.stall()
        self._world.consensus.refresh()
        await asyncio.sleep(seconds)
        process.resume()
        self._world.consensus.refresh()

    async def do_stall_disk(self, host: str, seconds: str) -> None:
        self._grants.grant_for_disk_stall(host, float(seconds))
        self._world.disks[host].stall()
        self._world.consensus.refresh()
        await asyncio.sleep(float(seconds))
        self._world.disks[host].resume()
        self._world.consensus.refresh()

    async def do_stop_managers(self, hosts: str, seconds: str, order: str, gap: str) -> None:
        """Kill the manager processes. After their restart, the nodes reconnect in `order`, `gap` seconds apart."""
        world = self._world
        for host in hosts.split(","):
            world.managers[host].process.kill()
        world.consensus.refresh()
        has_quorum = 2 * len(hosts.split(",")) < len(world.managers)
        await asyncio.sleep(float(seconds))

        for position, host in enumerate([] if has_quorum else order.split(",")):
            world.daemons[host].reconnects_at = world.loop.now + position * float(gap)
        for host in hosts.split(","):
            world.start_manager(host)

    async def do_cut(self, host: str, seconds: str, order: str, gap: str) -> None:
        """Cut the host off, although it keeps its address. It then reaches the others again in `order`, `gap` seconds apart."""
        durations = _stagger(order, seconds, gap)
        self._grants.grant_for_cut(host, durations, keeps_address=True)
        await self._cut_links(host, durations)

    async def do_lose_address(self, host: str, seconds: str, order: str, gap: str) -> None:
        """Act like `cut`, but take the address off the host's interface until the first link returns."""
        world = self._world
        durations = _stagger(order, seconds, gap)
        self._grants.grant_for_cut(host, durations, keeps_address=False)
        world.network.without_address.add(host)
        world.loop.call_later(float(seconds), world.network.without_address.remove, host)
        await self._cut_links(host, durations)

    async def _cut_links(self, host: str, durations: Mapping[str, float]) -> None:
        world = self._world
        for other in durations:
            world.network.cut(host, other)
        world.consensus.refresh()

        cut_at = world.loop.now
        for other, duration in durations.items():
            await asyncio.sleep(cut_at + duration - world.loop.now)
            world.network.restore(host, other)
            world.consensus.refresh()

    async def do_split(self, hosts: str, seconds: str) -> None:
        """Cut the hosts off from the others, which keep a quorum. The links on each side keep working."""
        minority = hosts.split(",")
        self._grants.grant_for_split(minority, float(seconds))
        with self._without_links(
            [(one, other) for one in minority for other in self._world.hosts if other not in minority]
        ):
            await asyncio.sleep(float(seconds))

    async def do_cut_link(self, one: str, other: str, seconds: str) -> None:
        """Cut only the link between two hosts."""
        self._grants.grant_for_link(one, other, float(seconds))
        with self._without_links([(one, other)]):
            await asyncio.sleep(float(seconds))

    async def do_cut_replica_and_kill(self, seconds: str, dead: str) -> None:
        """Cut the link from the primary to its replica. After `seconds`, cut the primary's power for `dead` seconds."""
        world = self._world
        placement = world.placement
        assert placement is not None
        [replica] = placement.replicas
        if [*world.managers] in ([placement.primary], [replica]):  # the cut alone then silences a node
            await self.do_cut_link(placement.primary, replica, seconds)
            return

        cut_at = world.loop.now
        await self.do_cut_link(placement.primary, replica, seconds)
        is_unreported = float(seconds) < LAG_REPORT_TIME
        is_within_bound = float(seconds) < MAX_REPLICATION_LAG.total_seconds() + LAG_REPORT_TIME
        if is_unreported or (is_within_bound and float(dead) > OUTAGE_FAILOVER_AFTER):
            self._oracle.unsynced_since = cut_at
        await self.do_kill(placement.primary, dead, "0")

    @contextmanager
    def _without_links(self, links: Sequence[tuple[str, str]]) -> Iterator[None]:
        world = self._world
        for link in links:
            world.network.cut(*link)
        world.consensus.refresh()
        yield
        for link in links:
            world.network.restore(*link)
        world.consensus.refresh()

    async def do_kill(self, hosts: str, seconds: str, gap: str) -> None:
        """Cut the power of the hosts together. They then boot in the given order, `gap` seconds apart."""
        world = self._world
        durations = _stagger(hosts, seconds, gap)
        self._grants.grant_for_power_failure(durations)
        for host in durations:
            world.power_off(host)

        killed_at = world.loop.now
        for host, duration in durations.items():
            await asyncio.sleep(killed_at + duration - world.loop.now)
            world.boot(host)

    async def do_reboot(self, hosts: str, seconds: str, pause: str) -> None:
        """Reboot the hosts in turn. Each is off for `seconds`, and the next shuts down `pause` seconds after its boot."""
        for host in hosts.split(","):
            await self._shut_down(host, float(seconds))
            self._world.boot(host)
            await asyncio.sleep(float(pause))

    async def do_reboot_offline(self, host: str, seconds: str, offline: str) -> None:
        """Reboot the host, whose links come up `offline` seconds after its processes."""
        others = [other for other in self._world.hosts if other != host]
        await self._shut_down(host, float(seconds), float(offline))
        durations = dict.fromkeys(others, float(offline))
        self._grants.grant_for_offline_boot(host, durations)
        self._world.boot(host)
        await self._cut_links(host, durations)

    async def do_reboot_and_kill(self, host: str, seconds: str, pause: str, victim: str, dead: str) -> None:
        """Reboot the host. `pause` seconds after its boot, cut the victim's power for `dead` seconds."""
        world = self._world
        started_at = world.loop.now
        await self.do_reboot(host, seconds, "0")
        booted_at = world.loop.now
        with world.loop.exact_timing():
            await asyncio.sleep(max(float(pause) - PROMISE_RELEASE_TIME, 0))
            has_reconnected = world.daemons[victim].lease.lease_clock.last_acked_heartbeat > booted_at
            await asyncio.sleep(booted_at + float(pause) - world.loop.now)

        volume = world.daemons[host].volumes.first
        if volume.is_replica and not volume.was_contacted:
            self._oracle.unsynced_since = started_at
        if volume.is_replica and not has_reconnected and [*world.managers] == [host]:
            self._deadlines.allow_reboot_promise()
        await self.do_kill(victim, dead, "0")

    async def _shut_down(self, host: str, seconds: float, offline: float = 0.0) -> None:
        with self._world.loop.exact_timing():  # a shutdown takes only a few heartbeats
            await self._world.shut_down(host)
        self._grants.grant_for_shutdown(host, seconds + offline)
        await asyncio.sleep(seconds)

    async def do_low_disk(self, hosts: str) -> None:
        """Deploy while the hosts have 1.9 of 40 GB free."""
        daemons = [self._world.daemons[host] for host in hosts.split(",")]
        minimum = parse_disk_amount("min-free-disk", DaemonSettings().min_free_disk)
        assert has_disk_pressure(LOW_DISK, minimum, had_pressure=False)
        for daemon in daemons:
            daemon.has_disk_pressure = True
        await self._convergence.wait_until("cluster-recovers", self._convergence.explain_unready_node)

        await self.do_deploy()
        for daemon in daemons:
            daemon.has_disk_pressure = False

    async def do_fail_registry(self, failure: str, host: str, peers: str) -> None:
        """Drain the only host with the site's image while its registry fails. `peers` is "share" or "withhold"."""
        world = self._world
        async with self._scheduling_only_on(host):
            await self._deploy_site()
            world.registry.status = REGISTRY_STATUSES[failure]
            world.registry.do_peers_share = peers == "share"

        can_move = len(world.hosts) > 1
        if can_move:
            self._oracle.grant(StopException.DRAIN, [host])
            await world.set_availability([host], "drain")
        if not can_move or not world.registry.do_peers_share:
            await asyncio.sleep(BLOCKED_DRAIN_TIME)
            world.registry.status = 200
        if can_move:
            await self._convergence.wait_until(
                "drain-completes", lambda: self._convergence.explain_incomplete_drain(host)
            )

        world.registry.status = 200
        world.registry.do_peers_share = True
        await world.set_availability([host], "active")

    async def do_deploy(self) -> None:
        """Run a migration, and update the site."""
        world = self._world
        earlier = {task.id for task in world.view().find(Task, "service", MIGRATION)}
        await world.run_job(MIGRATION)
        await self._convergence.wait_until(
            "deploy-works", lambda: self._convergence.explain_incomplete_migration(earlier)
        )
        await self._deploy_site()

    async def do_deploy_during(self, host: str, delay: str, name: str, *arguments: str) -> None:
        """Start a slow migration on the host, and then another step. `delay` seconds into that step, deploy everything again."""
        world = self._world
        world.application.migration_time = SLOW_MIGRATION_TIME
        async with self._scheduling_only_on(host):
            await world.run_job(MIGRATION)
            await self._convergence.wait_until("deploy-works", partial(self._convergence.explain_count, MIGRATION, 1))

        async with asyncio.TaskGroup() as group:
            group.create_task(getattr(self, f"do_{name.replace('-', '_')}")(*arguments))
            await asyncio.sleep(float(delay))
            self._oracle.deployed.add(MIGRATION)
            await self._update_services()
            await world.apply_spec(world.application.job(MIGRATION))

        await self._convergence.wait_until("cluster-recovers", self._convergence.explain_running_migration)
        world.application.migration_time = 0.0
        await self._convergence.wait_until("cluster-recovers", self._convergence.explain_unready_node)
        await self._update_services()  # the failure may have rolled an update back

    async def _update_services(self) -> None:
        application = self._world.application
        application.version += 1
        extras = [name for name in application.extras if name != OWNER]  # only a real node restarts its sidecar with it
        self._oracle.deployed.update((SITE, *extras))
        await self._world.apply_spec(application.site())
        for name in extras:
            await self._world.apply_spec(application.extra(name))

    async def _deploy_site(self) -> None:
        self._world.application.version += 1
        await self._world.apply_spec(self._world.application.site())
        await self._convergence.wait_until("deploy-works", self._convergence.explain_incomplete_site)

    @asynccontextmanager
    async def _scheduling_only_on(self, host: str) -> AsyncIterator[None]:
        others = [other for other in self._world.hosts if other != host]
        await self._world.set_availability(others, "pause")
        yield
        await self._world.set_availability(others, "active")


def _stagger(hosts: str, seconds: str, gap: str) -> dict[str, float]:
    """Return the duration of each host's outage, in the order of their return."""
    return {host: float(seconds) + position * float(gap) for position, host in enumerate(hosts.split(","))}
