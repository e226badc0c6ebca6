"""Waits for the states in which steps end. Each `explain_` method returns what is still missing, or ""."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

from common.model import Node, Service, Task, TaskState, VolumePlacement, VolumeState
from manager.state.services.dependencies import UPDATING_STATES
from manager.state.tasks.slots import should_task_run
from tests.harness.store_invariants import find_invariant_violations
from tests.simulation.disturbances.application import GROUP, JOB, LONG_JOBS, MIGRATION, SITE, STORE, WRITER
from tests.simulation.disturbances.volume import SYNC_INTERVAL
from tests.simulation.disturbances.world import World

POLL_INTERVAL = 1.0  # seconds
TIMEOUT = 180.0  # seconds for a deploy, a drain or a recovery


class Convergence:
    def __init__(self, world: World) -> None:
        self._world = world
        self._oracle = world.oracle

    async def wait_until(self, invariant: str, explain: Callable[[], str]) -> None:
        deadline = self._world.loop.now + TIMEOUT
        missing = explain()
        while missing and self._world.loop.now < deadline:
            await asyncio.sleep(POLL_INTERVAL)
            missing = explain()
        self._oracle.require(not missing, invariant, f"after {TIMEOUT:.0f} seconds, {missing}")

    async def wait_for_recovery(self) -> None:
        """Wait until the cluster is whole again, so that two disturbances do not add up to a longer one."""
        world = self._world
        ended_at = world.loop.now

        def explain() -> str:
            return self.explain_unready_node() or self.explain_store(ended_at) or self.explain_incomplete_site()

        await self.wait_until("cluster-recovers", explain)
        await self.wait_until("cluster-recovers", self.explain_incomplete_extras)
        await self.wait_until("cluster-recovers", partial(self._explain_unrenewed_writer, ended_at))
        for name in LONG_JOBS:
            await self.wait_until("cluster-recovers", partial(self._explain_unsettled_job, name))
            if not world.running(name):
                await world.run_job(name)  # it has ended with its host
                await self.wait_until("cluster-recovers", partial(self.explain_count, name, 1))
        violations = find_invariant_violations(world.view())
        assert not violations, violations

    def _explain_unrenewed_writer(self, since: float) -> str:
        """A node can be ready while its session still waits for a retransmission. `LeaseContact` assumes a fresh lease."""
        world = self._world
        if not world.has_leases:
            return ""

        for container in world.running(WRITER):
            if world.daemons[container.runtime.host].lease.lease_clock.last_acked_heartbeat <= since:
                return "the managers do not renew the writer's lease"
        return ""

    def _explain_unsettled_job(self, name: str) -> str:
        has_ended = not self.list_desired_tasks(name) and not self._world.running(name)
        return "" if has_ended else self.explain_count(name, 1)

    def explain_unready_node(self) -> str:
        for node in self._world.view().all(Node):
            daemon = self._world.daemons[node.id]
            if node.status.state != "ready" or node.status.is_silent or not daemon.current.is_responsive():
                return f"{node.id} is not connected"
            if node.description.disk_pressure != daemon.has_disk_pressure:
                return f"{node.id} has not reported its disk"
        return ""

    def explain_store(self, since: float) -> str:
        world = self._world
        placement = world.placement
        if placement is None or not self._oracle.write_times or self._oracle.write_times[-1] <= since:
            return "the store acknowledges no write"
        if len(world.hosts) == 1:
            return ""

        if world.daemons[placement.primary].lease.lease_clock.last_acked_heartbeat <= since:
            return "the managers do not renew the primary's lease"
        for each in world.view().all(VolumePlacement):
            if each.move_target or not self._has_settled_replica(each, since):
                return f"volume {each.spec.name} has no current replica, or has several: {each.replicas}"
        return self.explain_count(STORE, 1)

    def _has_settled_replica(self, placement: VolumePlacement, since: float) -> bool:
        if len(placement.replicas) != 1 or placement.replicas[0] not in placement.states:
            return False
        if placement.states.get(placement.primary, VolumeState()).replica_lags:
            return False
        head = self._world.daemons[placement.replicas[0]].volumes.by_name[placement.spec.name].data.head
        return head >= 0 and self._oracle.write_times[head] > since - SYNC_INTERVAL

    def explain_incomplete_site(self) -> str:
        world = self._world
        if any(container.image != world.application.site_image for container in world.running(SITE)):
            return f"the site runs an old version: {self._list_errors(SITE)}"
        service = world.view().get(Service, SITE)
        if service and service.update_status and service.update_status.completed_at is None:
            return f"the site's update is {service.update_status.state}: {self._list_errors(SITE)}"
        return self.explain_count(SITE, world.application.site_replicas)

    def explain_incomplete_extras(self) -> str:
        world = self._world
        for name in world.application.extras:
            status = world.view().get(Service, name).update_status
            if status and status.state in UPDATING_STATES:
                return f"the update of {name} is {status.state}: {self._list_errors(name)}"
            if missing := self.explain_count(name, 1):
                return missing
        if len({container.runtime.host for name in GROUP for container in world.running(name)}) > 1:
            return "the sidecar is not next to its owner"
        if world.has_leases and not any(node.description.confirmed_leases for node in world.view().all(Node)):
            return "no node has confirmed the writer's lease"
        return ""

    def explain_running_migration(self) -> str:
        is_running = self.list_desired_tasks(MIGRATION) or self._world.running(MIGRATION)
        return f"the migration has not ended: {self._list_errors(MIGRATION)}" if is_running else ""

    def list_desired_tasks(self, service_id: str) -> list[Task]:
        tasks = self._world.view().find(Task, "service", service_id)
        return [task for task in tasks if should_task_run(task) and not task.status.state.terminal]

    def explain_count(self, service_id: str, count: int) -> str:
        desired = self.list_desired_tasks(service_id)
        reported = {task.id for task in desired if task.status.state is TaskState.RUNNING}
        running = {container.id for container in self._world.running(service_id)}
        if len(running) == count and running == reported and len(desired) == count:
            return ""
        return f"{service_id} runs {len(running)} of {count} tasks: {self._list_errors(service_id)}"

    def explain_unscheduled(self, service_id: str) -> str:
        is_scheduled = any(task.node_id for task in self._world.view().find(Task, "service", service_id))
        return "" if is_scheduled else f"{service_id} has no node: {self._list_errors(service_id)}"

    def explain_incomplete_migration(self, earlier: set[str]) -> str:
        tasks = (task for task in self._world.view().find(Task, "service", MIGRATION) if task.id not in earlier)
        if any(task.status.state is TaskState.COMPLETE for task in tasks):
            return ""
        return f"the migration has not run: {self._list_errors(MIGRATION)}"

    def explain_incomplete_drain(self, host: str) -> str:
        for service_id in (SITE, STORE, JOB, *self._world.application.extras):
            if self._world.runtimes[host].running(service_id):
                return f"{service_id} still runs on {host}: {self._list_errors(service_id)}"
        return self.explain_incomplete_site() or self.explain_count(STORE, 1) or self.explain_count(JOB, 1)

    def _list_errors(self, service_id: str) -> str:
        errors = {task.status.err for task in self._world.view().find(Task, "service", service_id)}
        return "; ".join(sorted(errors - {""})) or "no task has an error"
