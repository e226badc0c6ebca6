"""Tests the worker's side of a session over a WebSocket on a UNIX socket, with a scripted manager and in-memory containers."""

import time
from pathlib import Path
from typing import Any

import msgspec
import pytest

from common.model import TaskState
from common.protocol import wire
from common.protocol.wire import Complete, Incremental, LogChunk, LogRequest
from tests.harness.leases import make_volume_placement
from tests.harness.sessions import SessionHarness
from tests.harness.tasks import make_assignments, network, task
from tests.harness.wait import eventually
from worker.agent.base import ContainerPhase
from worker.runtime.base import LogLine
from worker.storage.fencing.held_promises import OfferedPromise, PromiseOffer
from worker.volumes.pool.layout import VolumePoolLayout


@pytest.fixture
def world(tmp_path: Path) -> SessionHarness:
    return SessionHarness(tmp_path)


async def test_new_session_ends_the_offered_promises(world: SessionHarness) -> None:
    async with world.manager(), world.worker() as worker:
        first = await world.next_session()
        await first.receive()
        held = worker.lease.held_promises
        placement = make_volume_placement()
        held.accept_offer("b", PromiseOffer(held.issue_ticket(), [OfferedPromise("data", placement.epoch, 300)]))
        assert not held.list_nodes_without_offer(placement)

        await first.socket.close()
        second = await world.next_session()
        await second.receive()
        assert held.list_nodes_without_offer(placement) == ["b"]


async def test_assigned_task_is_started_and_removed(world: SessionHarness) -> None:
    async with world.manager(), world.worker():
        peer = await world.next_session()
        assert (peer.hello.node_id, peer.hello.digest) == ("node", "")
        assert peer.hello.description.resources.nano_cpus > 0
        endpoint = wire.ServiceEndpoint(service_id="s", service_name="web", network_id="n")
        assigned_task = task(networks=("n",))
        await peer.send(
            Complete(
                sequence=1,
                assignments=make_assignments(
                    assigned_task, networks={"n": network("n")}, endpoints={endpoint.id: endpoint}
                ),
            )
        )
        await peer.wait_for_state("t1", TaskState.RUNNING)
        assert world.networks.network_ids == {"n"}
        assert world.networks.endpoints == [endpoint]
        await peer.send(
            Incremental(sequence=2, removed={"tasks": ["t1"], "networks": ["n"], "endpoints": [endpoint.id]})
        )
        await eventually(lambda: not world.host.containers and not world.networks.network_ids)
        assert world.networks.endpoints == []


async def test_task_exit_during_manager_outage_is_reported_after_reconnect(world: SessionHarness) -> None:
    async with world.worker():
        async with world.manager():
            peer = await world.next_session()
            await peer.send(Complete(sequence=1, assignments=make_assignments(task())))
            await peer.wait_for_state("t1", TaskState.RUNNING)
        world.host.change("t1", phase=ContainerPhase.EXITED, exit_code=1)
        await eventually(lambda: world.host.containers["t1"].phase is ContainerPhase.EXITED)
        async with world.manager():
            peer = await world.next_session()
            assert peer.hello.digest == wire.assignments_digest(make_assignments(task()))
            await peer.send(Incremental(sequence=1))
            await peer.wait_for_state("t1", TaskState.FAILED)


async def test_restarted_worker_adopts_running_tasks(world: SessionHarness) -> None:
    async with world.manager(), world.worker():
        peer = await world.next_session()
        await peer.send(Complete(sequence=1, assignments=make_assignments(task())))
        await peer.wait_for_state("t1", TaskState.RUNNING)
    calls = list(world.host.calls)
    async with world.worker(), world.manager():
        peer = await world.next_session()
        assert peer.hello.digest == ""
        await peer.send(Complete(sequence=9, assignments=make_assignments(task())))
        await peer.wait_for_state("t1", TaskState.RUNNING)
    assert world.host.calls == calls


async def test_orphan_containers_are_removed_only_after_first_assignments(world: SessionHarness) -> None:
    await world.host.create_container(task("ghost"), make_assignments())
    async with world.worker(), world.manager():
        peer = await world.next_session()
        assert "ghost" in world.host.containers
        await peer.send(Complete(sequence=1, assignments=make_assignments()))
        await eventually(lambda: "ghost" not in world.host.containers)


async def test_tasks_start_when_state_directory_is_unwritable(world: SessionHarness) -> None:
    world.settings.root.write_text("a file in place of the directory")
    async with world.manager(), world.worker():
        peer = await world.next_session()
        await peer.send(Complete(sequence=1, assignments=make_assignments(task())))
        await peer.wait_for_state("t1", TaskState.RUNNING)


async def test_sequence_gap_triggers_reconnect(world: SessionHarness) -> None:
    async with world.manager(), world.worker():
        peer = await world.next_session()
        await peer.send(Complete(sequence=1, assignments=make_assignments()))
        await peer.send(Incremental(sequence=3, changed=make_assignments(task())))
        await peer.wait_until_closed()
        reconnected = await world.next_session()
        assert reconnected.hello.sequence == 1
        assert world.host.calls == []


async def test_stall_does_not_reconnect_a_node_whose_pool_has_failed(
    world: SessionHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with world.manager(), world.worker() as session:
        peer = await world.next_session()
        await eventually(session.make_stall_hello)

        monkeypatch.setattr(VolumePoolLayout, "has_failed", lambda self: True)
        await peer.socket.close()
        await eventually(lambda: session.make_stall_hello() is None)


async def test_invalid_message_triggers_reconnect(world: SessionHarness) -> None:
    async with world.manager(), world.worker():
        peer = await world.next_session()
        await peer.socket.send_bytes(b"\xc1garbage")
        await peer.wait_until_closed()
        await world.next_session()


async def test_unknown_message_type_is_ignored(world: SessionHarness) -> None:
    async with world.manager(), world.worker():
        peer = await world.next_session()
        await peer.socket.send_bytes(msgspec.msgpack.encode({"type": "Mood", "good": True}))
        await peer.send(Complete(sequence=1, assignments=make_assignments(task())))
        await peer.wait_for_state("t1", TaskState.RUNNING)


async def test_identity_change_starts_new_session_and_removes_old_tasks(world: SessionHarness) -> None:
    async with world.manager(), world.worker():
        peer = await world.next_session()
        await peer.send(Complete(sequence=1, assignments=make_assignments(task())))
        await peer.wait_for_state("t1", TaskState.RUNNING)
        world.membership.change_node_id("other")
        await peer.wait_until_closed()
        reconnected = await world.next_session()
        assert (reconnected.hello.node_id, reconnected.hello.digest) == ("other", "")
        assert reconnected.hello.instance == peer.hello.instance
        assert "t1" in world.host.containers
        await reconnected.send(Complete(sequence=1, assignments=make_assignments(task("t2"))))
        await reconnected.wait_for_state("t2", TaskState.RUNNING)
        await eventually(lambda: list(world.host.containers) == ["t2"])


async def test_membership_update_is_forwarded(world: SessionHarness) -> None:
    async with world.manager(), world.worker():
        peer = await world.next_session()
        update = wire.MembershipUpdate(role="manager", managers=["10.0.0.1:2377"], renew=True)
        await peer.send(update)
        await eventually(lambda: world.membership.messages == [update])


async def test_worker_reconnects_when_manager_is_silent(world: SessionHarness) -> None:
    world.silence_timeout = 0.2
    async with world.manager(), world.worker():
        peer = await world.next_session()
        await peer.wait_until_closed()
        await world.next_session()


async def test_session_stays_open_while_heartbeats_are_acknowledged(world: SessionHarness) -> None:
    world.silence_timeout = 0.4
    async with world.manager(), world.worker():
        peer = await world.next_session()
        for _ in range(16):
            assert isinstance(await peer.receive(), wire.Heartbeat)
            await peer.send(wire.Heartbeat())
        assert world.sessions.empty()


async def test_worker_sends_periodic_heartbeats(world: SessionHarness) -> None:
    async with world.manager(), world.worker():
        peer = await world.next_session()
        assert isinstance(await peer.receive(), wire.Heartbeat)
        assert isinstance(await peer.receive(), wire.Heartbeat)


async def test_shorter_heartbeat_interval_applies_immediately(world: SessionHarness) -> None:
    world.heartbeat_interval = 3600.0
    async with world.manager(), world.worker():
        peer = await world.next_session()
        await peer.send(wire.Heartbeat(heartbeat=0.05, silence_timeout=60.0))
        for _ in range(3):
            assert isinstance(await peer.receive(), wire.Heartbeat)


def make_log_lines(count: int) -> list[LogLine]:
    return [LogLine(time.time_ns(), 1 + number % 2, f"line {number}\n".encode()) for number in range(count)]


@pytest.mark.parametrize(("options", "expected"), [({}, 3000), ({"tail": 10}, 10), ({"stderr": False}, 1500)])
async def test_logs_are_sent_in_chunks_and_closed(
    world: SessionHarness, options: dict[str, Any], expected: int
) -> None:
    async with world.manager(), world.worker():
        peer = await world.next_session()
        await peer.send(Complete(sequence=1, assignments=make_assignments(task())))
        await peer.wait_for_state("t1", TaskState.RUNNING)
        world.host.logs["container-of-t1"] = make_log_lines(3000)
        await peer.send(LogRequest(id="r", task_id="t1", **options))
        while not (peer.chunks and peer.chunks[-1].end):
            await peer.receive()
        assert sum(len(chunk.lines) for chunk in peer.chunks) == expected
        assert [chunk.error for chunk in peer.chunks if chunk.error] == []


async def test_long_backlog_is_split_and_its_end_is_reported(world: SessionHarness) -> None:
    lines = [LogLine(1_800_000_000_999_999_999 + number * 1000, 1, b"x" * 100_000) for number in range(7)]
    async with world.manager(), world.worker():
        peer = await world.next_session()
        await peer.send(Complete(sequence=1, assignments=make_assignments(task())))
        await peer.wait_for_state("t1", TaskState.RUNNING)
        world.host.logs["container-of-t1"] = lines
        await peer.send(LogRequest(id="r", task_id="t1", follow=True))
        while not (peer.chunks and peer.chunks[-1].end):
            await peer.receive()
        assert [len(chunk.lines) for chunk in peer.chunks] == [3, 3, 1, 0, 0]
        assert [at.microsecond for at, _, _ in peer.chunks[0].lines] == [999_999, 0, 1]


async def test_unreadable_log_returns_error_chunk(world: SessionHarness) -> None:
    async with world.manager(), world.worker():
        peer = await world.next_session()
        await peer.send(Complete(sequence=1, assignments=make_assignments(task())))
        await peer.wait_for_state("t1", TaskState.RUNNING)
        await peer.send(LogRequest(id="r", task_id="t1"))
        while not peer.chunks:
            await peer.receive()
        assert peer.chunks == [LogChunk(id="r", end=True, error="No such container: container-of-t1")]
