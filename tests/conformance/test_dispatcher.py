"""Tests the manager's side of a session over a real socket, using a scripted worker that can violate the protocol."""

import asyncio
import time
from collections.abc import AsyncIterator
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
from common.identity.tls import PeerIdentity as Sender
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
from common.model.node import CUT_OFF_MESSAGE, DispatcherConfig, EngineDescription, ManagerStatus, RootCA, TLSInfo
from common.protocol import wire
from manager.auth.ca.authorizer import PEER_KEY
from manager.dispatcher.debounce import MIN_ROUND_INTERVAL
from manager.dispatcher.dispatcher import Dispatcher
from manager.store.base import DeleteObject, PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.retry import update_object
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

    async def receive_close_reason(self) -> str:
        while (frame := await self.socket.receive(5)).type is aiohttp.WSMsgType.BINARY:
            pass
        assert frame.type is aiohttp.WSMsgType.CLOSE, frame
        return str(frame.extra)

    async def handshake(self, node_id: str = "n1", digest: str = "") -> wire.FromManager:
        """Perform the handshake and return the first message after the welcome."""
        description = NodeDescription(hostname="box")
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
    async def authenticate(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        if self.sender is not None:
            request[PEER_KEY] = self.sender
        return await handler(request)

    @asynccontextmanager
    async def connect_worker(self) -> AsyncIterator[ScriptedWorker]:
        async with (
            aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(self._path))) as http,
            http.ws_connect("http://manager/shoal/v1/session") as socket,
        ):
            yield ScriptedWorker(socket)


@pytest.fixture
async def harness(tmp_path: Path) -> AsyncIterator[DispatcherHarness]:
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit(CLUSTER)
        dispatcher = Dispatcher(store)
        testbed = DispatcherHarness(store, dispatcher, tmp_path / "socket")
        app = web.Application(middlewares=[testbed.authenticate])
        app.add_routes(dispatcher.routes())
        async with serving(app, tmp_path / "socket", cancel=True), background_tasks(dispatcher.run()):
            yield testbed


async def test_session_sends_complete_then_incremental_assignments(harness: DispatcherHarness) -> None:
    async with harness.connect_worker() as peer:
        first = await peer.handshake()
        assert isinstance(first, wire.Complete)
        assert (first.sequence, list(first.assignments.networks)) == (1, ["ing"])
        await eventually(
            lambda: [n.status.state for n in harness.store.view().find(Node, "hostname", "box")] == ["ready"]
        )
        await harness.store.commit([PutObject(make_web_task())])
        second = await peer.receive()
        assert isinstance(second, wire.Incremental)
        assert (second.sequence, list(second.changed.tasks)) == (2, ["t1"])


async def test_hello_node_id_must_match_certificate(harness: DispatcherHarness) -> None:
    harness.sender = Sender("n2", "worker", "cluster")
    async with harness.connect_worker() as peer:
        await peer.send(wire.Hello(node_id="n1", description=NodeDescription(hostname="box")))
        assert "certificate belongs to node n2, not n1" in await peer.receive_close_reason()
    harness.sender = Sender("n1", "worker", "cluster")
    async with harness.connect_worker() as peer:
        assert isinstance(await peer.handshake("n1"), wire.Complete)


async def test_worker_with_matching_digest_gets_no_full_resync(harness: DispatcherHarness) -> None:
    await harness.store.commit([PutObject(make_web_task())])
    async with harness.connect_worker() as peer:
        first = await peer.handshake()
    assert isinstance(first, wire.Complete)
    async with harness.connect_worker() as peer:
        assert await peer.handshake(digest=wire.assignments_digest(first.assignments)) == wire.Incremental(sequence=1)
        await harness.store.commit([PutObject(make_web_task(2))])
        assert isinstance(await peer.receive(), wire.Incremental)
    async with harness.connect_worker() as peer:
        assert isinstance(await peer.handshake(digest="something else"), wire.Complete)


async def test_network_check_carries_the_assignment_digest(harness: DispatcherHarness) -> None:
    async with harness.connect_worker() as peer:
        first = await peer.handshake()
        assert isinstance(first, wire.Complete)
        check = asyncio.ensure_future(harness.dispatcher.check_node_network("n1", wire.NetworkRequest(id="")))
        while not isinstance(network_request := await peer.receive(), wire.NetworkRequest):
            pass
        await peer.send(wire.NetworkReport(id=network_request.id))
        await check
    assert network_request.digest == wire.assignments_digest(first.assignments)


async def test_changes_are_batched(harness: DispatcherHarness) -> None:
    async with harness.connect_worker() as peer:
        await peer.handshake()
        started = time.monotonic()
        for number in range(1, 201):
            await harness.store.commit([PutObject(make_web_task(number))])
        tasks: set[str] = set()
        messages = 0
        while len(tasks) < 200:
            message = await peer.receive()
            assert isinstance(message, wire.Incremental)
            tasks |= message.changed.tasks.keys()
            messages += 1
        assert messages <= 2 + (time.monotonic() - started) / MIN_ROUND_INTERVAL, "at most one message per round"


async def test_statuses_reach_the_store(harness: DispatcherHarness) -> None:
    await harness.store.commit([PutObject(make_web_task(1)), PutObject(make_web_task(2, "n2"))])
    async with harness.connect_worker() as peer:
        await peer.handshake()
        running = TaskStatus(state=TaskState.RUNNING, timestamp=NOW)
        await peer.send(wire.StatusBatch(updates=[wire.TaskUpdate(task_id=id, status=running) for id in ("t1", "t2")]))
        await eventually(lambda: [t.id for t in harness.store.view().find(Task, "state", "running")] == ["t1"])


async def test_long_task_error_is_truncated(harness: DispatcherHarness) -> None:
    await harness.store.commit([PutObject(make_web_task(1))])
    async with harness.connect_worker() as peer:
        await peer.handshake()
        status = TaskStatus(state=TaskState.FAILED, err="x" * (1 << 20))
        await peer.send(wire.StatusBatch(updates=[wire.TaskUpdate(task_id="t1", status=status)]))
        await eventually(lambda: harness.store.view().find(Task, "state", "failed"))
        (failed,) = harness.store.view().find(Task, "state", "failed")
        assert failed.status.err == "x" * 8192 + "… (truncated)"


async def test_report_updates_node_description(harness: DispatcherHarness) -> None:
    async with harness.connect_worker() as peer:
        await peer.handshake()
        await eventually(lambda: bool(harness.store.view().find(Node, "hostname", "box")))
        await peer.send(wire.DescriptionUpdate(description=NodeDescription(hostname="renamed")))
        await eventually(lambda: bool(harness.store.view().find(Node, "hostname", "renamed")))


async def test_heartbeats_are_acknowledged(harness: DispatcherHarness) -> None:
    async with harness.connect_worker() as peer:
        await peer.handshake()
        for _ in range(3):
            await peer.send(wire.Heartbeat())
            assert await peer.receive() == wire.Heartbeat()


async def test_shorter_heartbeat_period_is_sent_immediately(harness: DispatcherHarness) -> None:
    async with harness.connect_worker() as peer:
        await peer.handshake()
        await eventually(lambda: bool(harness.store.view().find(Node, "hostname", "box")))
        spec = ClusterSpec(dispatcher=DispatcherConfig(heartbeat_period=SECOND))
        await harness.store.commit([PutObject(Cluster(id="c", spec=spec))])
        assert await peer.receive() == wire.Heartbeat(heartbeat=pytest.approx(0.2), silence_timeout=pytest.approx(0.44))
        await peer.send(wire.Heartbeat())
        assert await peer.receive() == wire.Heartbeat()


async def test_first_assignments_wait_for_read_barrier(
    harness: DispatcherHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A lagging manager would otherwise remove tasks that another manager assigned to the worker."""
    caught_up = asyncio.Event()
    monkeypatch.setattr(harness.store, "barrier", caught_up.wait)
    async with harness.connect_worker() as peer:
        await peer.send(wire.Hello(node_id="n1", description=NodeDescription()))
        assert isinstance(await peer.receive(), wire.Welcome)
        await peer.send(wire.Heartbeat())
        assert await peer.receive() == wire.Heartbeat()
        await harness.store.commit([PutObject(make_web_task())])
        caught_up.set()
        first = await peer.receive()
        assert isinstance(first, wire.Complete)
        assert list(first.assignments.tasks) == ["t1"]


async def test_manager_without_quorum_closes_and_rejects_sessions(
    harness: DispatcherHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def barrier() -> None:
        raise Unavailable("no leader")

    async with harness.connect_worker() as peer:
        await peer.handshake()
        monkeypatch.setattr(harness.store, "barrier", barrier)
        assert (
            await peer.receive_close_reason()
            == "this manager has lost contact with the quorum: connect to another manager"
        )
    async with harness.connect_worker() as peer:
        await peer.send(wire.Hello(node_id="n1", description=NodeDescription()))
        assert (
            await peer.receive_close_reason()
            == "this manager has lost contact with the quorum: connect to another manager"
        )
    monkeypatch.undo()
    await eventually(lambda: not harness.dispatcher.readiness.unready_reason)
    async with harness.connect_worker() as peer:
        assert isinstance(await peer.handshake(), wire.Complete)


async def test_heartbeat_timeout_closes_session_and_marks_node_down(harness: DispatcherHarness) -> None:
    cluster = Cluster(id="c")
    dispatcher = replace(cluster.spec.dispatcher, heartbeat_period=SECOND // 2)
    await harness.store.commit([PutObject(replace(cluster, spec=replace(cluster.spec, dispatcher=dispatcher)))])
    async with harness.connect_worker() as peer:
        await peer.handshake()
        assert await peer.receive_close_reason() == "heartbeat timeout"
    await eventually(lambda: {n.status.state for n in harness.store.view().all(Node)} == {"down"})


async def test_stopping_manager_closes_sessions_with_reason(harness: DispatcherHarness) -> None:
    async with harness.connect_worker() as peer:
        await peer.handshake()
        await harness.dispatcher.close_all_sessions()
        assert await peer.receive_close_reason() == "this manager is shutting down"


async def test_node_receives_membership_updates(harness: DispatcherHarness) -> None:
    cluster = Cluster(id="c", root_ca=RootCA(certificate="pem"), tls_info=TLSInfo(trust_root="pem"))
    manager = Node(id="boss", manager_status=ManagerStatus(addr="10.0.0.1:2377", reachability="reachable"))
    await harness.store.commit([PutObject(cluster), PutObject(manager)])
    async with harness.connect_worker() as peer:
        update = wire.MembershipUpdate(role="worker", managers=["10.0.0.1:2377"], roots="pem", is_only_node=False)
        assert await peer.handshake() == update
        assert isinstance(await peer.receive(), wire.Complete)
        node = harness.store.view().get(Node, "n1")
        assert node is not None
        await harness.store.commit([PutObject(replace(node, spec=replace(node.spec, role="manager")))])
        assert await peer.receive() == replace(update, role="manager")
        second = replace(manager, id="b2", manager_status=ManagerStatus(addr="10.0.0.2:2377", reachability="reachable"))
        await harness.store.commit([PutObject(second)])
        changed = await peer.receive()
        assert isinstance(changed, wire.MembershipUpdate)
        assert set(changed.managers) == {"10.0.0.1:2377", "10.0.0.2:2377"}


async def test_unknown_nodes_and_invalid_messages_are_rejected_with_reason(harness: DispatcherHarness) -> None:
    async with harness.connect_worker() as peer:
        await peer.send(wire.Hello(node_id="nobody", description=NodeDescription()))
        assert await peer.receive_close_reason() == "node nobody is not part of this cluster"
    async with harness.connect_worker() as peer:
        await peer.send(wire.Hello(node_id="n1", description=NodeDescription(), protocol=99))
        assert await peer.receive_close_reason() == "protocol version mismatch: the worker uses 99, this manager uses 1"
    async with harness.connect_worker() as peer:
        await peer.send(wire.Heartbeat())
        assert await peer.receive_close_reason() == "a session must start with a Hello message, not Heartbeat"
    async with harness.connect_worker() as peer:
        old = NodeDescription(hostname="old", engine=EngineDescription(engine_version="29.7.0"))
        await peer.send(wire.Hello(node_id="n1", description=old))
        assert "upgrade it to 0.8.0 first, one minor version at a time" in await peer.receive_close_reason()
    large = NodeDescription(engine=EngineDescription(labels={"much": "x" * (1 << 20)}))
    async with harness.connect_worker() as peer:
        await peer.send(wire.Hello(node_id="n1", description=large))
        assert "limit is 262144: start the daemon with fewer or shorter --labels" in await peer.receive_close_reason()
    async with harness.connect_worker() as peer:
        await peer.handshake("n1")
        await peer.send(wire.DescriptionUpdate(description=large))
        assert "node description is" in await peer.receive_close_reason()
    async with harness.connect_worker() as peer:
        await peer.socket.send_bytes(b"\x93garbage")
        assert (await peer.receive_close_reason()).startswith("invalid message")
    async with harness.connect_worker() as peer:
        await peer.socket.send_str("hello")
        assert await peer.receive_close_reason() == "a session must start with a binary Hello message"


async def test_invalid_message_closes_only_its_own_session(harness: DispatcherHarness) -> None:
    async with harness.connect_worker() as peer, harness.connect_worker() as other:
        await peer.handshake("n1")
        await other.handshake("n2")
        await peer.socket.send_bytes(b"\xc1")
        assert (await peer.receive_close_reason()).startswith("invalid message")
        await eventually(lambda: harness.dispatcher.connected_node_ids == {"n2"})
        await harness.store.commit([PutObject(make_web_task(2, "n2"))])
        assert isinstance(await other.receive(), wire.Incremental)


async def test_unknown_message_type_is_ignored(harness: DispatcherHarness) -> None:
    async with harness.connect_worker() as peer:
        await peer.handshake()
        await peer.socket.send_bytes(msgspec.msgpack.encode({"type": "Mood", "good": True}))
        await harness.store.commit([PutObject(make_web_task(2, "n1"))])
        assert isinstance(await peer.receive(), wire.Incremental)


async def test_new_session_replaces_old_session_of_same_node(harness: DispatcherHarness) -> None:
    async with harness.connect_worker() as old, harness.connect_worker() as new:
        await old.handshake()
        await new.handshake()
        assert await old.receive_close_reason() == "the node opened a new session"
        await harness.store.commit([PutObject(make_web_task())])
        assert isinstance(await new.receive(), wire.Incremental)
        assert harness.dispatcher.connected_node_ids == {"n1"}


async def test_removing_node_closes_its_session(harness: DispatcherHarness) -> None:
    async with harness.connect_worker() as peer:
        await peer.handshake()
        node = harness.store.view().get(Node, "n1")
        assert node is not None
        await harness.store.commit([DeleteObject(node)])
        assert await peer.receive_close_reason() == "the node was removed from the cluster"
    await eventually(lambda: not harness.dispatcher.connected_node_ids)


# -- logs

LOG_REQUEST = wire.LogRequest(id="", task_id="", follow=True)


async def receive_log_request(peer: ScriptedWorker) -> wire.LogRequest:
    message = await peer.receive()
    assert isinstance(message, wire.LogRequest)
    return message


def make_log_chunk(request: wire.LogRequest, text: bytes, **fields: object) -> wire.LogChunk:
    return wire.LogChunk(id=request.id, lines=[(NOW, 1, text)], **fields)  # type: ignore[arg-type]


async def test_logs_are_streamed_from_task_node(harness: DispatcherHarness) -> None:
    async with harness.connect_worker() as peer:
        await peer.handshake()
        async with aclosing(harness.dispatcher.logs(make_web_task(), LOG_REQUEST)) as chunks:
            first = asyncio.ensure_future(anext(chunks))
            log_request = await receive_log_request(peer)
            assert (log_request.task_id, log_request.follow) == ("t1", True)
            await peer.send(make_log_chunk(log_request, b"one\n"))
            assert (await first).lines == [(NOW, 1, b"one\n")]
            await peer.send(wire.LogChunk(id=log_request.id, end=True))
            assert [c.end async for c in chunks] == [True]
        assert await peer.receive() == wire.LogMore(id=log_request.id)
        assert await peer.receive() == wire.LogCancel(id=log_request.id)


async def test_canceled_log_reader_cancels_request(harness: DispatcherHarness) -> None:
    async with harness.connect_worker() as peer:
        await peer.handshake()
        reader = asyncio.ensure_future(anext(harness.dispatcher.logs(make_web_task(), LOG_REQUEST)))
        log_request = await receive_log_request(peer)
        reader.cancel()
        assert await peer.receive() == wire.LogCancel(id=log_request.id)


async def test_lost_connection_ends_log_stream_with_error(harness: DispatcherHarness) -> None:
    async with harness.connect_worker() as peer:
        await peer.handshake()
        reader = asyncio.ensure_future(anext(harness.dispatcher.logs(make_web_task(), LOG_REQUEST)))
        await receive_log_request(peer)
    last = await asyncio.wait_for(reader, 30)
    assert (last.end, last.error) == (True, "lost connection to the task's node")


async def test_exceeding_log_window_closes_session(harness: DispatcherHarness) -> None:
    async with harness.connect_worker() as peer:
        await peer.handshake()
        async with aclosing(harness.dispatcher.logs(make_web_task(), LOG_REQUEST)) as chunks:
            reader = asyncio.ensure_future(anext(chunks))
            log_request = await receive_log_request(peer)
            for _ in range(wire.LOG_WINDOW + 3):
                await peer.send(make_log_chunk(log_request, b"x"))
            await reader
            assert await peer.receive_close_reason() == "log stream exceeded the flow control window of 8 chunks"


async def test_logs_are_unavailable_for_disconnected_node(harness: DispatcherHarness) -> None:
    with pytest.raises(Unavailable, match="node n2 is not connected"):
        await anext(harness.dispatcher.logs(make_web_task(2, "n2"), LOG_REQUEST))


async def test_heartbeat_time_is_acknowledged_only_after_quorum_confirmation(harness: DispatcherHarness) -> None:
    placement = VolumePlacement(id="v", spec=VolumePlacementSpec(name="data"), primary="n1", replicas=["n2"])
    await harness.store.commit([PutObject(placement)])
    async with harness.connect_worker() as peer:
        first = await peer.handshake("n1")
        assert isinstance(first, wire.Complete)
        assert list(first.assignments.homes) == ["v"]
        responses = []
        while not responses or not responses[-1].at:
            await peer.send(wire.Heartbeat(at=5.0 + len(responses)))
            response = await peer.receive()
            assert isinstance(response, wire.Heartbeat)
            responses.append(response)
            await asyncio.sleep(0.05)
        assert 5.0 <= responses[-1].at < 5.0 + len(responses)
        assert len(responses) > 1, "a quorum must confirm the heartbeat first"


async def test_heartbeat_time_is_not_acknowledged_while_the_node_is_marked_as_cut_off(
    harness: DispatcherHarness,
) -> None:
    placement = VolumePlacement(id="v", spec=VolumePlacementSpec(name="data"), primary="n1", replicas=["n2"])
    await harness.store.commit([PutObject(placement)])
    async with harness.connect_worker() as peer:
        await peer.handshake("n1")

        async def exchange_heartbeats() -> float:
            await peer.send(wire.Heartbeat(at=5.0))
            while not isinstance(response := await peer.receive(), wire.Heartbeat):
                pass
            return response.at

        acknowledged = 0.0
        while not acknowledged:
            acknowledged = await exchange_heartbeats()
            await asyncio.sleep(0.05)

        is_still_marked = False
        while not is_still_marked:  # the failure detector can remove the mark during an exchange
            await update_object(harness.store, Node, "n1", mark_as_cut_off)
            acknowledged = await exchange_heartbeats()
            is_still_marked = harness.store.view().get(Node, "n1").status.is_cut_off
        assert not acknowledged


def mark_as_cut_off(node: Node) -> Node:
    return replace(node, status=replace(node.status, message=CUT_OFF_MESSAGE))
