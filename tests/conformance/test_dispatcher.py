"""Tests the manager's side of a session over a real socket, using a scripted worker that can violate the protocol."""

import asyncio
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager
from datetime import UTC, datetime
from pathlib import Path

import aiohttp
import msgspec
import pytest
from aiohttp import web
from msgspec.structs import replace

from common.api.http import Handler
from common.errors import Unavailable
from common.identity.tls import Peer as Sender
from common.model import (
    SECOND,
    Cluster,
    ClusterSpec,
    Node,
    NodeDescription,
    Task,
    TaskState,
    TaskStatus,
    VolumePlacement,
    VolumePlacementSpec,
)
from common.model.feature_gates import SUPPORTED_FEATURES
from common.model.node import DispatcherConfig, EngineDescription, ManagerStatus, RootCA, TLSInfo
from common.protocol import wire
from manager.auth.ca.authorizer import PEER_KEY
from manager.dispatcher.debounce import MIN_ROUND_INTERVAL
from manager.dispatcher.dispatcher import Dispatcher
from manager.store.base import Delete, Put
from manager.store.memory_log import MemoryLog
from manager.store.store import StateStore, open_store
from tests.harness.serving import background_tasks, serving
from tests.harness.wait import eventually
from tests.unit.manager.dispatcher.objects import CLUSTER, make_web_task

NOW = datetime(2024, 5, 1, tzinfo=UTC)


class ScriptedWorker:
    """Acts as a worker, one message at a time."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self.socket = socket

    async def send(self, message: wire.Message) -> None:
        await self.socket.send_bytes(wire.encode(message))

    async def receive(self) -> wire.FromManager:
        frame = await self.socket.receive(5)
        assert frame.type is aiohttp.WSMsgType.BINARY, frame
        return wire.decode_from_manager(frame.data)

    async def farewell(self) -> str:
        while (frame := await self.socket.receive(5)).type is aiohttp.WSMsgType.BINARY:
            pass
        assert frame.type is aiohttp.WSMsgType.CLOSE, frame
        return str(frame.extra)

    async def hello(self, node_id: str = "n1", digest: str = "", knows: Sequence[str] = ()) -> wire.FromManager:
        """Perform the handshake and return the first message after the welcome."""
        description = NodeDescription(hostname="box", features=[*knows])
        await self.send(wire.Hello(node_id=node_id, description=description, digest=digest))
        assert isinstance(await self.receive(), wire.Welcome)
        return await self.receive()


class DispatcherHarness:
    def __init__(self, store: StateStore, dispatcher: Dispatcher, path: Path) -> None:
        self.store = store
        self.dispatcher = dispatcher
        self.sender: Sender | None = None  # authenticated peer; None for the local node
        self._path = path

    @web.middleware
    async def guard(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        if self.sender is not None:
            request[PEER_KEY] = self.sender
        return await handler(request)

    @asynccontextmanager
    async def peer(self) -> AsyncIterator[ScriptedWorker]:
        async with (
            aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(self._path))) as http,
            http.ws_connect("http://manager/shoal/v1/session") as socket,
        ):
            yield ScriptedWorker(socket)


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[DispatcherHarness]:
    async with open_store(MemoryLog()) as store:
        await store.commit(CLUSTER)
        dispatcher = Dispatcher(store)
        made = DispatcherHarness(store, dispatcher, tmp_path / "socket")
        app = web.Application(middlewares=[made.guard])
        app.add_routes(dispatcher.routes())
        async with serving(app, tmp_path / "socket", cancel=True), background_tasks(dispatcher.run()):
            yield made


async def test_session_sends_complete_then_incremental_assignments(world: DispatcherHarness) -> None:
    async with world.peer() as peer:
        first = await peer.hello()
        assert isinstance(first, wire.Complete)
        assert (first.sequence, list(first.assignments.networks)) == (1, ["ing"])
        await eventually(
            lambda: [n.status.state for n in world.store.view().find(Node, "hostname", "box")] == ["ready"]
        )
        await world.store.commit([Put(make_web_task())])
        second = await peer.receive()
        assert isinstance(second, wire.Incremental)
        assert (second.sequence, list(second.changed.tasks)) == (2, ["t1"])


async def test_hello_node_id_must_match_certificate(world: DispatcherHarness) -> None:
    world.sender = Sender("n2", "worker", "cluster")
    async with world.peer() as peer:
        await peer.send(wire.Hello(node_id="n1", description=NodeDescription(hostname="box")))
        assert "certificate belongs to node n2, not n1" in await peer.farewell()
    world.sender = Sender("n1", "worker", "cluster")
    async with world.peer() as peer:
        assert isinstance(await peer.hello("n1"), wire.Complete)


async def test_worker_with_matching_digest_gets_no_full_resync(world: DispatcherHarness) -> None:
    await world.store.commit([Put(make_web_task())])
    async with world.peer() as peer:
        first = await peer.hello()
    assert isinstance(first, wire.Complete)
    async with world.peer() as peer:
        assert await peer.hello(digest=wire.assignments_digest(first.assignments)) == wire.Incremental(sequence=1)
        await world.store.commit([Put(make_web_task(2))])
        assert isinstance(await peer.receive(), wire.Incremental)
    async with world.peer() as peer:
        assert isinstance(await peer.hello(digest="something else"), wire.Complete)


@pytest.mark.parametrize(("knows", "compares"), [(SUPPORTED_FEATURES, True), (SUPPORTED_FEATURES[:-1], False)])
async def test_assignment_digest_is_sent_only_to_workers_with_all_features(
    world: DispatcherHarness, knows: list[str], compares: bool
) -> None:
    async with world.peer() as peer:
        await peer.hello(knows=knows)
        examined = asyncio.ensure_future(world.dispatcher.check_node_network("n1", wire.NetworkRequest(id="")))
        while not isinstance(asked := await peer.receive(), wire.NetworkRequest):
            pass
        await peer.send(wire.NetworkReport(id=asked.id))
        await examined
    assert bool(asked.digest) is compares


async def test_changes_are_batched(world: DispatcherHarness) -> None:
    async with world.peer() as peer:
        await peer.hello()
        began = time.monotonic()
        for number in range(1, 201):
            await world.store.commit([Put(make_web_task(number))])
        tasks: set[str] = set()
        messages = 0
        while len(tasks) < 200:
            message = await peer.receive()
            assert isinstance(message, wire.Incremental)
            tasks |= message.changed.tasks.keys()
            messages += 1
        assert messages <= 2 + (time.monotonic() - began) / MIN_ROUND_INTERVAL, "at most one message per round"


async def test_statuses_reach_the_store(world: DispatcherHarness) -> None:
    await world.store.commit([Put(make_web_task(1)), Put(make_web_task(2, "n2"))])
    async with world.peer() as peer:
        await peer.hello()
        running = TaskStatus(state=TaskState.RUNNING, timestamp=NOW)
        await peer.send(wire.StatusBatch(updates=[wire.TaskUpdate(task_id=id, status=running) for id in ("t1", "t2")]))
        await eventually(lambda: [t.id for t in world.store.view().find(Task, "state", "running")] == ["t1"])


async def test_long_task_error_is_truncated(world: DispatcherHarness) -> None:
    await world.store.commit([Put(make_web_task(1))])
    async with world.peer() as peer:
        await peer.hello()
        status = TaskStatus(state=TaskState.FAILED, err="x" * (1 << 20))
        await peer.send(wire.StatusBatch(updates=[wire.TaskUpdate(task_id="t1", status=status)]))
        await eventually(lambda: world.store.view().find(Task, "state", "failed"))
        (failed,) = world.store.view().find(Task, "state", "failed")
        assert failed.status.err == "x" * 8192 + "… (truncated)"


async def test_report_updates_node_description(world: DispatcherHarness) -> None:
    async with world.peer() as peer:
        await peer.hello()
        await eventually(lambda: bool(world.store.view().find(Node, "hostname", "box")))
        await peer.send(wire.DescriptionUpdate(description=NodeDescription(hostname="renamed")))
        await eventually(lambda: bool(world.store.view().find(Node, "hostname", "renamed")))


async def test_heartbeats_are_acknowledged(world: DispatcherHarness) -> None:
    async with world.peer() as peer:
        await peer.hello()
        for _ in range(3):
            await peer.send(wire.Heartbeat())
            assert await peer.receive() == wire.Heartbeat()


async def test_shorter_heartbeat_period_is_sent_immediately(world: DispatcherHarness) -> None:
    async with world.peer() as peer:
        await peer.hello()
        await eventually(lambda: bool(world.store.view().find(Node, "hostname", "box")))
        spec = ClusterSpec(dispatcher=DispatcherConfig(heartbeat_period=SECOND))
        await world.store.commit([Put(Cluster(id="c", spec=spec))])
        assert await peer.receive() == wire.Heartbeat(heartbeat=pytest.approx(0.2), silence_timeout=pytest.approx(0.44))
        await peer.send(wire.Heartbeat())
        assert await peer.receive() == wire.Heartbeat()


async def test_first_assignments_wait_for_read_barrier(
    world: DispatcherHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A lagging manager would otherwise remove tasks that another manager assigned to the worker."""
    caught_up = asyncio.Event()
    monkeypatch.setattr(world.store, "barrier", caught_up.wait)
    async with world.peer() as peer:
        await peer.send(wire.Hello(node_id="n1", description=NodeDescription()))
        assert isinstance(await peer.receive(), wire.Welcome)
        await peer.send(wire.Heartbeat())
        assert await peer.receive() == wire.Heartbeat()
        await world.store.commit([Put(make_web_task())])
        caught_up.set()
        first = await peer.receive()
        assert isinstance(first, wire.Complete)
        assert list(first.assignments.tasks) == ["t1"]


async def test_manager_without_quorum_closes_and_rejects_sessions(
    world: DispatcherHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def barrier() -> None:
        raise Unavailable("no leader")

    async with world.peer() as peer:
        await peer.hello()
        monkeypatch.setattr(world.store, "barrier", barrier)
        assert await peer.farewell() == "this manager has lost contact with the quorum: connect to another manager"
    async with world.peer() as peer:
        await peer.send(wire.Hello(node_id="n1", description=NodeDescription()))
        assert await peer.farewell() == "this manager has lost contact with the quorum: connect to another manager"
    monkeypatch.undo()
    await eventually(lambda: not world.dispatcher.readiness.unready_reason)
    async with world.peer() as peer:
        assert isinstance(await peer.hello(), wire.Complete)


async def test_heartbeat_timeout_closes_session_and_marks_node_down(world: DispatcherHarness) -> None:
    cluster = Cluster(id="c")
    dispatcher = replace(cluster.spec.dispatcher, heartbeat_period=SECOND // 2)
    await world.store.commit([Put(replace(cluster, spec=replace(cluster.spec, dispatcher=dispatcher)))])
    async with world.peer() as peer:
        await peer.hello()
        assert await peer.farewell() == "heartbeat timeout"
    await eventually(lambda: {n.status.state for n in world.store.view().all(Node)} == {"down"})


async def test_stopping_manager_closes_sessions_with_reason(world: DispatcherHarness) -> None:
    async with world.peer() as peer:
        await peer.hello()
        await world.dispatcher.stop()
        assert await peer.farewell() == "this manager is shutting down"


async def test_node_receives_membership_updates(world: DispatcherHarness) -> None:
    cluster = Cluster(id="c", root_ca=RootCA(certificate="pem"), tls_info=TLSInfo(trust_root="pem"))
    boss = Node(id="boss", manager_status=ManagerStatus(addr="10.0.0.1:2377", reachability="reachable"))
    await world.store.commit([Put(cluster), Put(boss)])
    async with world.peer() as peer:
        told = wire.MembershipUpdate(role="worker", managers=["10.0.0.1:2377"], roots="pem")
        assert await peer.hello() == told
        assert isinstance(await peer.receive(), wire.Complete)
        node = world.store.view().get(Node, "n1")
        assert node is not None
        await world.store.commit([Put(replace(node, spec=replace(node.spec, role="manager")))])
        assert await peer.receive() == replace(told, role="manager")
        second = replace(boss, id="b2", manager_status=ManagerStatus(addr="10.0.0.2:2377", reachability="reachable"))
        await world.store.commit([Put(second)])
        changed = await peer.receive()
        assert isinstance(changed, wire.MembershipUpdate)
        assert set(changed.managers) == {"10.0.0.1:2377", "10.0.0.2:2377"}


async def test_unknown_nodes_and_invalid_messages_are_rejected_with_reason(world: DispatcherHarness) -> None:
    async with world.peer() as peer:
        await peer.send(wire.Hello(node_id="nobody", description=NodeDescription()))
        assert await peer.farewell() == "node nobody is not part of this cluster"
    async with world.peer() as peer:
        await peer.send(wire.Hello(node_id="n1", description=NodeDescription(), protocol=99))
        assert await peer.farewell() == "protocol version mismatch: the worker uses 99, this manager uses 1"
    async with world.peer() as peer:
        await peer.send(wire.Heartbeat())
        assert await peer.farewell() == "a session must start with a Hello message, not Heartbeat"
    large = NodeDescription(engine=EngineDescription(labels={"much": "x" * (1 << 20)}))
    async with world.peer() as peer:
        await peer.send(wire.Hello(node_id="n1", description=large))
        assert "limit is 262144: start the daemon with fewer or shorter --labels" in await peer.farewell()
    async with world.peer() as peer:
        await peer.hello("n1")
        await peer.send(wire.DescriptionUpdate(description=large))
        assert "node description is" in await peer.farewell()
    async with world.peer() as peer:
        await peer.socket.send_bytes(b"\x93garbage")
        assert (await peer.farewell()).startswith("invalid message")
    async with world.peer() as peer:
        await peer.socket.send_str("hello")
        assert await peer.farewell() == "a session must start with a binary Hello message"


async def test_invalid_message_closes_only_its_own_session(world: DispatcherHarness) -> None:
    async with world.peer() as peer, world.peer() as other:
        await peer.hello("n1")
        await other.hello("n2")
        await peer.socket.send_bytes(b"\xc1")
        assert (await peer.farewell()).startswith("invalid message")
        await eventually(lambda: world.dispatcher.sessions == {"n2"})
        await world.store.commit([Put(make_web_task(2, "n2"))])
        assert isinstance(await other.receive(), wire.Incremental)


async def test_unknown_message_type_is_ignored(world: DispatcherHarness) -> None:
    async with world.peer() as peer:
        await peer.hello()
        await peer.socket.send_bytes(msgspec.msgpack.encode({"type": "Mood", "good": True}))
        await world.store.commit([Put(make_web_task(2, "n1"))])
        assert isinstance(await peer.receive(), wire.Incremental)


async def test_new_session_replaces_old_session_of_same_node(world: DispatcherHarness) -> None:
    async with world.peer() as old, world.peer() as new:
        await old.hello()
        await new.hello()
        assert await old.farewell() == "the node opened a new session"
        await world.store.commit([Put(make_web_task())])
        assert isinstance(await new.receive(), wire.Incremental)
        assert world.dispatcher.sessions == {"n1"}


async def test_removing_node_closes_its_session(world: DispatcherHarness) -> None:
    async with world.peer() as peer:
        await peer.hello()
        node = world.store.view().get(Node, "n1")
        assert node is not None
        await world.store.commit([Delete(node)])
        assert await peer.farewell() == "the node was removed from the cluster"
    await eventually(lambda: not world.dispatcher.sessions)


# -- logs

LOG_REQUEST = wire.LogRequest(id="", task_id="", follow=True)


async def receive_log_request(peer: ScriptedWorker) -> wire.LogRequest:
    message = await peer.receive()
    assert isinstance(message, wire.LogRequest)
    return message


def make_log_chunk(request: wire.LogRequest, text: bytes, **fields: object) -> wire.LogChunk:
    return wire.LogChunk(id=request.id, lines=[(NOW, 1, text)], **fields)  # type: ignore[arg-type]


async def test_logs_are_streamed_from_task_node(world: DispatcherHarness) -> None:
    async with world.peer() as peer:
        await peer.hello()
        async with aclosing(world.dispatcher.logs(make_web_task(), LOG_REQUEST)) as chunks:
            first = asyncio.ensure_future(anext(chunks))
            asked = await receive_log_request(peer)
            assert (asked.task_id, asked.follow) == ("t1", True)
            await peer.send(make_log_chunk(asked, b"one\n"))
            assert (await first).lines == [(NOW, 1, b"one\n")]
            await peer.send(wire.LogChunk(id=asked.id, end=True))
            assert [c.end async for c in chunks] == [True]
        assert await peer.receive() == wire.LogMore(id=asked.id)
        assert await peer.receive() == wire.LogCancel(id=asked.id)


async def test_canceled_log_reader_cancels_request(world: DispatcherHarness) -> None:
    async with world.peer() as peer:
        await peer.hello()
        reader = asyncio.ensure_future(anext(world.dispatcher.logs(make_web_task(), LOG_REQUEST)))
        asked = await receive_log_request(peer)
        reader.cancel()
        assert await peer.receive() == wire.LogCancel(id=asked.id)


async def test_lost_connection_ends_log_stream_with_error(world: DispatcherHarness) -> None:
    async with world.peer() as peer:
        await peer.hello()
        reader = asyncio.ensure_future(anext(world.dispatcher.logs(make_web_task(), LOG_REQUEST)))
        await receive_log_request(peer)
    last = await asyncio.wait_for(reader, 30)
    assert (last.end, last.error) == (True, "lost connection to the task's node")


async def test_exceeding_log_window_closes_session(world: DispatcherHarness) -> None:
    async with world.peer() as peer:
        await peer.hello()
        async with aclosing(world.dispatcher.logs(make_web_task(), LOG_REQUEST)) as chunks:
            reader = asyncio.ensure_future(anext(chunks))
            asked = await receive_log_request(peer)
            for _ in range(wire.LOG_WINDOW + 3):
                await peer.send(make_log_chunk(asked, b"x"))
            await reader
            assert await peer.farewell() == "log stream exceeded the flow control window of 8 chunks"


async def test_logs_are_unavailable_for_disconnected_node(world: DispatcherHarness) -> None:
    with pytest.raises(Unavailable, match="node n2 is not connected"):
        await anext(world.dispatcher.logs(make_web_task(2, "n2"), LOG_REQUEST))


async def test_heartbeat_time_is_acknowledged_only_after_quorum_confirmation(world: DispatcherHarness) -> None:
    home = VolumePlacement(id="v", spec=VolumePlacementSpec(name="data"), primary="n1", replicas=["n2"])
    await world.store.commit([Put(home)])
    async with world.peer() as peer:
        first = await peer.hello("n1")
        assert isinstance(first, wire.Complete)
        assert list(first.assignments.homes) == ["v"]
        answers = []
        while not answers or not answers[-1].at:
            await peer.send(wire.Heartbeat(at=5.0 + len(answers)))
            answer = await peer.receive()
            assert isinstance(answer, wire.Heartbeat)
            answers.append(answer)
            await asyncio.sleep(0.05)
        assert 5.0 <= answers[-1].at < 5.0 + len(answers)
        assert len(answers) > 1, "a quorum must confirm the heartbeat first"
