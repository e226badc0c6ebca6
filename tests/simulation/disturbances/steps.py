"""Performs the steps of a sequence. The step `stall-disk node2 12` calls `do_stall_disk("node2", "12")`."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager

from common.disk_settings import parse_disk_amount
from common.model import Node, Service, Task, TaskState
from common.settings import DaemonSettings
from manager.state.tasks.slots import should_task_run
from tests.harness.stop_exceptions import (
    DEAD_HOST_GRACE_PERIOD,
    FAILOVER_AFTER,
    FENCE_AFTER,
    FREEZE_AFTER,
    StopException,
)
from tests.harness.store_invariants import find_invariant_violations
from tests.simulation.disturbances.application import JOB, MIGRATION, SITE, STORE
from tests.simulation.disturbances.oracle import APPLIED
from tests.simulation.disturbances.processes import Process
from tests.simulation.disturbances.world import World
from worker.disk.pressure import has_disk_pressure
from worker.storage.replication.schedule import SYNC_INTERVAL

POLL_INTERVAL = 1.0  # seconds
TIMEOUT = 180.0  # seconds for a deploy, a drain or a recovery
BLOCKED_DRAIN_TIME = 20.0  # seconds for which a drain that cannot get its image is watched
# Silence starts up to a heartbeat and a probe before a cut. It ends once the node has dialed again, or TCP has retransmitted.
SILENCE_BEFORE_CUT = 2.0  # seconds
SILENCE_AFTER_CUT = 5.0  # seconds
MAX_ELECTION_TIME = 2.0  # seconds
REGISTRY_STATUSES = {"denies": 401, "forgets": 404}
LOW_DISK = os.statvfs_result((4096, 4096, 10_000_000, 475_000, 475_000, 2_500_000, 2_000_000, 2_000_000, 0, 255))


class Steps:
    def __init__(self, world: World) -> None:
        self._world = world
        self._oracle = world.oracle

    async def install(self, managers: Sequence[str], store_host: str, job_host: str) -> None:
        world = self._world
        await world.boot(managers)
        await self._wait_until("cluster-recovers", self._explain_unready_node)
        async with self._scheduling_only_on(store_host):
            await world.apply_spec(world.application.store())
            await self._wait_until("deploy-works", lambda: self._explain_unscheduled(STORE))
        async with self._scheduling_only_on(job_host):
            await world.run_job(JOB)
            await self._wait_until("deploy-works", lambda: self._explain_unscheduled(JOB))
        await world.apply_spec(world.application.site())
        await self._recover()

    async def perform(self, step: str) -> None:
        name, *arguments = step.split()
        await getattr(self, f"do_{name.replace('-', '_')}")(*arguments)
        await self._recover()
        APPLIED[name] += 1
        self._oracle.end_step()

    # -- disturbances

    async def do_stall_daemon(self, host: str, seconds: str) -> None:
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
        self._world.disks[host].clear()
        self._world.consensus.refresh()
        await asyncio.sleep(float(seconds))
        self._world.disks[host].set()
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

    async def do_lose_address(self, host: str, seconds: str, order: str, gap: str) -> None:
        """Cut the host off. It then reaches the other hosts again in `order`, `gap` seconds apart."""
        world = self._world
        durations = {other: float(seconds) + position * float(gap) for position, other in enumerate(order.split(","))}
        self._grant_for_cut(host, durations)
        for other in durations:
            world.network.cut(host, other)
        world.consensus.refresh()

        cut_at = world.loop.now
        for other, duration in durations.items():
            await asyncio.sleep(cut_at + duration - world.loop.now)
            world.network.restore(host, other)
            world.consensus.refresh()

    def _grant_for_lasting_leader(self, host: str, durations: dict[str, float]) -> None:
        """A leader that regains its quorum before an election cannot tell the hosts that it still misses from dead ones."""
        leader = self._world.consensus.leader
        if leader is None or leader.host != host or min(durations.values()) > MAX_ELECTION_TIME:
            return
        missed = (
            other for other, seconds in durations.items() if SILENCE_BEFORE_CUT + seconds >= DEAD_HOST_GRACE_PERIOD
        )
        self._oracle.grant(StopException.DEAD_HOST, [*missed])

    def _grant_for_cut(self, host: str, durations: dict[str, float]) -> None:
        """Grant the exceptions for cutting `host` off from each other host for so many seconds."""
        managers = [*self._world.managers]
        if managers == [host]:
            silences = durations
        else:
            to_managers = [seconds for other, seconds in durations.items() if other in managers]
            silences = {host: max(to_managers)}
            self._grant_for_lasting_leader(host, durations)

        placement = self._world.placement
        assert placement is not None
        is_split = host in (placement.primary, *placement.replicas)
        # An only manager suspects its own network if it loses several hosts. It cannot if they return one by one.
        total_silence = min(silences.values())
        is_noticed = len(silences) > 1 and total_silence >= DEAD_HOST_GRACE_PERIOD / 2
        suspected_for = total_silence if is_noticed else 0
        for silent, seconds in silences.items():
            if SILENCE_BEFORE_CUT + seconds - suspected_for >= DEAD_HOST_GRACE_PERIOD:
                self._oracle.grant(StopException.DEAD_HOST, [silent])
            needs_promise = silent == placement.primary and host in placement.states  # a leftover replica counts
            if needs_promise and not is_split and SILENCE_BEFORE_CUT + seconds + SILENCE_AFTER_CUT >= FENCE_AFTER:
                self._oracle.grant(StopException.FENCING, [silent])
            if silent != placement.primary or not is_split:
                continue  # a primary that still reaches its replica gets its lease there
            if SILENCE_BEFORE_CUT + seconds >= FREEZE_AFTER:
                self._oracle.grant(StopException.FREEZE, [silent])
            if SILENCE_BEFORE_CUT + seconds + SILENCE_AFTER_CUT >= FAILOVER_AFTER:
                self._oracle.grant(StopException.FAILOVER, [silent])

    async def do_low_disk(self, hosts: str) -> None:
        """Deploy while the hosts have 1.9 of 40 GB free."""
        daemons = [self._world.daemons[host] for host in hosts.split(",")]
        minimum = parse_disk_amount("min-free-disk", DaemonSettings().min_free_disk)
        assert has_disk_pressure(LOW_DISK, minimum, had_pressure=False)
        for daemon in daemons:
            daemon.has_disk_pressure = True
        await self._wait_until("cluster-recovers", self._explain_unready_node)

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
            await self._wait_until("drain-completes", lambda: self._explain_incomplete_drain(host))

        world.registry.status = 200
        world.registry.do_peers_share = True
        await world.set_availability([host], "active")

    async def do_deploy(self) -> None:
        """Run a migration, and update the site."""
        world = self._world
        earlier = {task.id for task in world.view().find(Task, "service", MIGRATION)}
        await world.run_job(MIGRATION)
        await self._wait_until("deploy-works", lambda: self._explain_incomplete_migration(earlier))
        await self._deploy_site()

    async def _deploy_site(self) -> None:
        self._world.application.version += 1
        await self._world.apply_spec(self._world.application.site())
        await self._wait_until("deploy-works", self._explain_incomplete_site)

    @asynccontextmanager
    async def _scheduling_only_on(self, host: str) -> AsyncIterator[None]:
        others = [other for other in self._world.hosts if other != host]
        await self._world.set_availability(others, "pause")
        yield
        await self._world.set_availability(others, "active")

    # -- waits

    async def _wait_until(self, invariant: str, explain: Callable[[], str]) -> None:
        """Wait until `explain` no longer returns what is missing."""
        deadline = self._world.loop.now + TIMEOUT
        missing = explain()
        while missing and self._world.loop.now < deadline:
            await asyncio.sleep(POLL_INTERVAL)
            missing = explain()
        self._oracle.require(not missing, invariant, f"after {TIMEOUT:.0f} seconds, {missing}")

    async def _recover(self) -> None:
        """Wait until the cluster is whole again, so that two disturbances do not add up to a longer one."""
        world = self._world
        ended_at = world.loop.now

        def explain() -> str:
            return self._explain_unready_node() or self._explain_store(ended_at) or self._explain_incomplete_site()

        await self._wait_until("cluster-recovers", explain)
        if not any(should_task_run(task) for task in world.view().find(Task, "service", JOB)):
            await world.run_job(JOB)  # the oracle has permitted its death
        await self._wait_until("cluster-recovers", lambda: self._explain_count(JOB, 1))
        violations = find_invariant_violations(world.view())
        assert not violations, violations

    def _explain_unready_node(self) -> str:
        for node in self._world.view().all(Node):
            daemon = self._world.daemons[node.id]
            if node.status.state != "ready" or not daemon.current.is_responsive():
                return f"{node.id} is not connected"
            if node.description.disk_pressure != daemon.has_disk_pressure:
                return f"{node.id} has not reported its disk"
        return ""

    def _explain_store(self, since: float) -> str:
        world = self._world
        placement = world.placement
        if placement is None or not self._oracle.write_times or self._oracle.write_times[-1] <= since:
            return "the store acknowledges no write"
        if len(world.hosts) == 1:
            return ""

        if world.daemons[placement.primary].lease.lease_clock.last_acked_heartbeat <= since:
            return "the managers do not renew the primary's lease"
        heads = (world.daemons[host].volume.data.head for host in placement.replicas if host in placement.states)
        if placement.move_target or not any(
            head >= 0 and self._oracle.write_times[head] > since - SYNC_INTERVAL for head in heads
        ):
            return "the store has no current replica"
        return self._explain_count(STORE, 1)

    def _explain_incomplete_site(self) -> str:
        world = self._world
        if any(container.image != world.application.site_image for container in world.running(SITE)):
            return f"the site runs an old version: {self._list_errors(SITE)}"
        service = world.view().get(Service, SITE)
        if service and service.update_status and service.update_status.completed_at is None:
            return f"the site's update is {service.update_status.state}: {self._list_errors(SITE)}"
        return self._explain_count(SITE, world.application.site_replicas)

    def _explain_count(self, service_id: str, count: int) -> str:
        tasks = filter(should_task_run, self._world.view().find(Task, "service", service_id))
        reported = {task.id for task in tasks if task.status.state is TaskState.RUNNING}
        running = {container.id for container in self._world.running(service_id)}
        if len(running) == count and running == reported:
            return ""
        return f"{service_id} runs {len(running)} of {count} tasks: {self._list_errors(service_id)}"

    def _explain_unscheduled(self, service_id: str) -> str:
        is_scheduled = any(task.node_id for task in self._world.view().find(Task, "service", service_id))
        return "" if is_scheduled else f"{service_id} has no node: {self._list_errors(service_id)}"

    def _explain_incomplete_migration(self, earlier: set[str]) -> str:
        tasks = (task for task in self._world.view().find(Task, "service", MIGRATION) if task.id not in earlier)
        if any(task.status.state is TaskState.COMPLETE for task in tasks):
            return ""
        return f"the migration has not run: {self._list_errors(MIGRATION)}"

    def _explain_incomplete_drain(self, host: str) -> str:
        for service_id in (SITE, STORE):
            if self._world.runtimes[host].running(service_id):
                return f"{service_id} still runs on {host}: {self._list_errors(service_id)}"
        return self._explain_incomplete_site() or self._explain_count(STORE, 1)

    def _list_errors(self, service_id: str) -> str:
        errors = {task.status.err for task in self._world.view().find(Task, "service", service_id)}
        return "; ".join(sorted(errors - {""})) or "no task has an error"
