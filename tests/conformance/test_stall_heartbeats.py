"""Blocks a worker's event loop, as a stalled disk does, and observes its sessions from a scripted manager on another loop."""

import asyncio
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace

from common.errors import Unavailable
from common.model import NodeDescription
from common.protocol import wire
from tests.harness.leases import LeaseHarness, fake_container, make_volume_placement
from tests.harness.serving import background_tasks
from tests.harness.sessions import ScriptedManager, SessionHarness
from tests.harness.wait import eventually
from worker.agent.session import stall_heartbeats
from worker.agent.session.stall_heartbeats import StallHeartbeats
from worker.storage.fencing.deadline_file import read_fencing_deadlines
from worker.storage.fencing.held_promises import OfferedPromise, PromiseOffer

HELLO = wire.Hello(node_id="node", description=NodeDescription(hostname="box"), instance="run")
PLACEMENT = make_volume_placement()


class StalledWorker:
    def __init__(self, directory: Path) -> None:
        self.world = SessionHarness(directory)
        self.primary = LeaseHarness(directory)
        self.disk_responds = threading.Event()
        self.has_hung_disk = False
        self.has_other_nodes = True
        self.is_offering = False
        self._stopped = threading.Event()

    def require_working_disks(self) -> None:
        if self.has_hung_disk:
            raise Unavailable("the disk hangs")

    @asynccontextmanager
    async def stall(self) -> AsyncIterator[ScriptedManager]:
        """Run the worker with its loop blocked, and yield the manager's end of the session that it opens."""
        async with self.world.manager():
            worker = asyncio.create_task(asyncio.to_thread(asyncio.run, self._run()))
            try:
                yield await self.world.next_session()
            finally:
                self.disk_responds.set()
                self._stopped.set()
                await worker

    async def _run(self) -> None:
        heartbeats = StallHeartbeats(
            self.world.membership,
            self.primary.lease,
            lambda: HELLO,
            lambda: self.has_other_nodes,
            self.require_working_disks,
            self._offer_promises,
        )
        async with background_tasks(heartbeats.run()):
            await asyncio.sleep(0)
            self.disk_responds.wait()
            await asyncio.to_thread(self._stopped.wait)

    async def _offer_promises(self) -> None:
        self.is_offering = True
        try:
            await asyncio.Event().wait()
        finally:
            self.is_offering = False

    def lease_starts(self) -> list[float]:
        return [since for since, _ in read_fencing_deadlines(self.primary.lease._directory)]


@pytest.fixture
def worker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StalledWorker:
    monkeypatch.setattr(stall_heartbeats, "PING_INTERVAL", 0.05)
    monkeypatch.setattr(stall_heartbeats, "SOLE_NODE_PING_INTERVAL", 0.05)
    return StalledWorker(tmp_path)


async def test_heartbeats_continue_until_the_loop_runs_again(worker: StalledWorker) -> None:
    async with worker.stall() as manager:
        assert manager.hello == HELLO
        for _ in range(3):
            assert isinstance(await manager.receive(), wire.Heartbeat)

        worker.disk_responds.set()
        await manager.wait_until_closed()


async def test_heartbeats_stop_when_the_disk_hangs_for_good(worker: StalledWorker) -> None:
    async with worker.stall() as manager:
        assert isinstance(await manager.receive(), wire.Heartbeat)
        worker.has_hung_disk = True
        await manager.wait_until_closed()


async def test_heartbeats_stop_when_the_loop_hangs_for_good(
    worker: StalledWorker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stall_heartbeats, "MAX_DISK_STALL", 3.0)
    async with worker.stall() as manager:
        await manager.wait_until_closed()


async def test_promises_are_offered_for_the_whole_stall(worker: StalledWorker) -> None:
    async with worker.stall() as manager:
        worker.has_hung_disk = True
        await manager.wait_until_closed()
        assert worker.is_offering

        worker.disk_responds.set()
        await eventually(lambda: not worker.is_offering)


async def test_sole_node_keeps_sending_heartbeats(worker: StalledWorker, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stall_heartbeats, "MAX_DISK_STALL", 0.0)
    worker.has_other_nodes = False
    async with worker.stall() as manager:
        for _ in range(3):
            assert isinstance(await manager.receive(), wire.Heartbeat)


async def test_session_during_a_stall_ends_the_offered_promises(worker: StalledWorker) -> None:
    held = worker.primary.lease.held_promises
    held.accept_offer("b", PromiseOffer(held.issue_ticket(), [OfferedPromise("data", PLACEMENT.epoch, 300)]))
    assert not held.list_nodes_without_offer(PLACEMENT)

    async with worker.stall() as manager:
        assert isinstance(await manager.receive(), wire.Heartbeat)
        assert held.list_nodes_without_offer(PLACEMENT) == ["b"]


async def test_lease_is_renewed_only_for_the_placements_that_the_node_has_applied(worker: StalledWorker) -> None:
    primary = worker.primary
    primary.containers = [fake_container("db", "data")]
    primary.lease.set_desired([PLACEMENT])
    primary.lease.record_leader_ack(primary.now)
    await primary.lease.admit_task(primary.containers[0])

    async with worker.stall() as manager:
        await manager.send(wire.Complete(sequence=1, assignments=wire.Assignments(homes={"v": PLACEMENT})))
        await manager.send(wire.Heartbeat(at=primary.now + 10))
        await eventually(lambda: worker.lease_starts() == [primary.now + 10])

        moved = replace(PLACEMENT, primary="b", epoch=PLACEMENT.epoch + 1)
        await manager.send(wire.Incremental(sequence=2, changed=wire.Assignments(homes={"v": moved})))
        await manager.send(wire.Heartbeat(at=primary.now + 20))
        await manager.socket.close()
        await worker.world.next_session()  # all earlier messages were handled
        assert worker.lease_starts() == [primary.now + 10]
