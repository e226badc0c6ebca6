"""Tests worker sessions with several managers over mutual TLS: session ownership, forwarding and manager failure."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from bench.bare_session import BareSession
from common.api import http
from common.errors import Unavailable
from common.identity.client import RequestTimeout
from common.identity.tls import NodeTlsContexts
from common.model import SECOND, Cluster, Node, NodeSpec, Task, TaskState
from common.model.node import ManagerStatus
from common.protocol import wire
from common.settings import DaemonSettings
from manager.auth.ca.authorizer import PeerAuthorizer
from manager.dispatcher import session
from manager.dispatcher.dispatcher import Dispatcher
from manager.dispatcher.remote import managers
from manager.dispatcher.remote.managers import RemoteManagersClient
from manager.store.base import Change, PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store
from tests.conformance.test_session import make_log_lines
from tests.harness.identities import RootIssuer
from tests.harness.ports import free_port
from tests.harness.proxy import FreezableProxy
from tests.harness.serving import background_tasks, serving
from tests.harness.sessions import FakeNetworks
from tests.harness.tasks import FakeHost, FixedMembership
from tests.harness.wait import eventually
from tests.unit.manager.dispatcher.objects import CLUSTER, make_web_task
from worker.agent.base import ContainerPhase
from worker.agent.networks.service_networks import ServiceNetworkProgrammer

ROOT = RootIssuer()


class ManagerServer:
    """Runs one of several managers that share a store. The first address is the leader's."""

    def __init__(self, name: str, addresses: dict[str, str], store: StateStore) -> None:
        self.name, self.address = name, addresses[name]
        self.tls = NodeTlsContexts(ROOT.identity(name))
        leader_name = next(iter(addresses))
        self.other_managers = RemoteManagersClient(
            lambda: "" if name == leader_name else addresses[leader_name],
            lambda: [address for other, address in addresses.items() if other != name],
            lambda: self.tls.client,
        )
        self.dispatcher = Dispatcher(store, other_managers=self.other_managers)
        self._store = store
        self._stack = AsyncExitStack()

    async def start(self) -> None:
        await self._stack.enter_async_context(self.other_managers.open())
        app = http.create_http_application()
        app.middlewares.append(PeerAuthorizer(self._store, "cluster0").authorize_request)
        app.add_routes(self.dispatcher.routes())
        app.on_shutdown.append(self.dispatcher.close_all_sessions)
        port = int(self.address.rpartition(":")[2])
        await self._stack.enter_async_context(serving(app, port, self.tls.server, cancel=True))
        await self._stack.enter_async_context(background_tasks(self.dispatcher.run()))

    async def stop(self) -> None:
        await self._stack.aclose()


class RemoteMembership(FixedMembership):
    """Connects a worker to managers over TCP."""

    def __init__(self, node_id: str, managers: Sequence[str]) -> None:
        super().__init__(node_id, Path("/nowhere"))
        self._managers = [*managers]
        self._tls = NodeTlsContexts(ROOT.identity(node_id, role="worker"))

    def client_context(self) -> ssl.SSLContext:  # type: ignore[override]
        return self._tls.client


def manager_node(name: str, address: str) -> Node:
    status = ManagerStatus(addr=address, reachability="reachable")
    return Node(id=name, spec=NodeSpec(role="manager"), manager_status=status)


class MultiManagerHarness:
    def __init__(self, folder: Path, store: StateStore, bosses: dict[str, ManagerServer]) -> None:
        self.directory = folder
        self.store = store
        self.managers = bosses
        self.host = FakeHost()

    @asynccontextmanager
    async def worker(self, *managers: str, run: str = "1") -> AsyncIterator[RemoteMembership]:
        settings = DaemonSettings(root=self.directory / run, state=self.directory)
        networks: Any = FakeNetworks()
        membership = RemoteMembership("n1", managers or [server.address for server in self.managers.values()])
        async with background_tasks(
            BareSession(settings, membership, self.host, ServiceNetworkProgrammer(networks)).run()
        ):
            yield membership

    def session_holders(self) -> list[str]:
        return [name for name, server in self.managers.items() if "n1" in server.dispatcher.connected_node_ids]

    def task_state(self, id: str = "t1") -> TaskState:
        task = self.store.view().get(Task, id)
        assert task is not None
        return task.status.state

    def node_state(self) -> str:
        node = self.store.view().get(Node, "n1")
        assert node is not None
        return node.status.state

    async def wait_until_running(self) -> str:
        """Wait until the task runs, and return the manager that holds the session."""
        await eventually(lambda: self.task_state() is TaskState.RUNNING and len(self.session_holders()) == 1)
        return self.session_holders()[0]


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[MultiManagerHarness]:
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([*CLUSTER, PutObject(make_web_task())])
        addresses = {name: f"127.0.0.1:{free_port()}" for name in ("a", "b", "c")}
        await store.commit([PutObject(manager_node(name, address)) for name, address in addresses.items()])
        servers = {name: ManagerServer(name, addresses, store) for name in addresses}
        for server in servers.values():
            await server.start()
        yield MultiManagerHarness(tmp_path, store, servers)
        for server in servers.values():
            await server.stop()


async def test_worker_reconnects_to_another_manager_without_restarting_tasks(world: MultiManagerHarness) -> None:
    async with world.worker():
        first = await world.wait_until_running()
        calls = list(world.host.calls)
        await world.managers[first].stop()
        await eventually(lambda: [name for name in world.session_holders() if name != first] != [])
        await world.store.commit([PutObject(make_web_task(2))])
        await eventually(lambda: world.task_state("t2") is TaskState.RUNNING)
        assert [call for call in world.host.calls if call[1] == "t1"] == [c for c in calls if c[1] == "t1"]


async def test_worker_switches_away_from_hung_manager(world: MultiManagerHarness) -> None:
    a, b = world.managers["a"], world.managers["b"]
    async with FreezableProxy(a.address).run() as proxy, world.worker(proxy.address) as membership:
        assert await world.wait_until_running() == "a"
        membership._managers.append(b.address)
        proxy.freeze()
        await eventually(lambda: "b" in world.session_holders())
        assert world.node_state() == "ready"


async def test_worker_skips_manager_that_hangs_on_connect(world: MultiManagerHarness) -> None:
    async with FreezableProxy(world.managers["a"].address).run() as proxy:
        proxy.freeze()
        async with world.worker(proxy.address, world.managers["b"].address):
            assert await world.wait_until_running() == "b"


async def test_follower_forwards_heartbeats_to_leader(world: MultiManagerHarness) -> None:
    cluster = Cluster(id="c")
    dispatcher = replace(cluster.spec.dispatcher, heartbeat_period=SECOND)
    await world.store.commit([PutObject(replace(cluster, spec=replace(cluster.spec, dispatcher=dispatcher)))])
    async with world.worker(world.managers["b"].address):
        assert await world.wait_until_running() == "b"
        # n2 never connects and is marked down after the grace period. n1 would be too if its heartbeats were not forwarded.
        await eventually(
            lambda: [n.id for n in world.store.view().all(Node) if n.status.state == "down"] == ["n2", "a", "b", "c"]
        )
        assert world.node_state() == "ready"
    await eventually(lambda: world.node_state() == "down")


async def test_manager_that_cannot_reach_leader_closes_sessions(world: MultiManagerHarness) -> None:
    b = world.managers["b"]
    async with world.worker(b.address) as membership:
        assert await world.wait_until_running() == "b"
        dead_address = f"127.0.0.1:{free_port()}"
        b.other_managers.leader = lambda: dead_address  # type: ignore[method-assign]
        membership._managers.append(world.managers["c"].address)
        await eventually(lambda: world.session_holders() == ["c"])
        assert world.node_state() == "ready"


async def test_uncommitted_status_is_resent_to_next_manager(
    world: MultiManagerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def commit(changes: Sequence[Change], *, leading: bool = False, record: bytes = b"") -> int:
        raise Unavailable("no quorum")

    failing_store = SimpleNamespace(view=world.store.view, commit=commit)
    b = world.managers["b"]
    monkeypatch.setattr(b.dispatcher._context.statuses, "_store", failing_store)
    async with world.worker(b.address) as membership:
        await eventually(
            lambda: world.host.containers["t1"].phase is ContainerPhase.RUNNING if world.host.containers else False
        )
        assert world.task_state() is TaskState.ASSIGNED
        membership._managers.append(world.managers["c"].address)
        await eventually(lambda: world.task_state() is TaskState.RUNNING)
        assert world.session_holders() == ["c"]
        assert [action for action, _ in world.host.calls] == ["prepare", "start"]


async def test_cloned_node_identity_is_rejected_and_original_keeps_session(world: MultiManagerHarness) -> None:
    a, b = world.managers["a"].dispatcher, world.managers["b"].dispatcher
    async with world.worker(world.managers["a"].address, run="first"):
        assert await world.wait_until_running() == "a"
        first = a._sessions["n1"]
        host, world.host = world.host, FakeHost()
        async with world.worker(world.managers["b"].address, run="second"):
            reason = await _next_rejection_reason(b)
            assert reason.startswith("duplicate node ID n1: run `swarm leave --force`")
            assert (a._sessions["n1"], world.session_holders()) == (first, ["a"])
        assert world.host.calls == []
        world.host = host


async def _next_rejection_reason(dispatcher: Dispatcher) -> str:
    """Return the reason for the next session that the dispatcher rejects."""
    reason: asyncio.Future[str] = asyncio.get_running_loop().create_future()
    refuse = dispatcher._refuse

    async def listen(socket: Any, error: BaseException, peer: Any) -> None:
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        if not reason.done():
            reason.set_result(str(error))
        await refuse(socket, error, peer)

    dispatcher._refuse = listen  # type: ignore[method-assign]
    return await asyncio.wait_for(reason, 30)


async def test_restarted_worker_is_accepted_by_another_manager(world: MultiManagerHarness) -> None:
    async with world.worker(world.managers["a"].address):
        await world.wait_until_running()
    async with world.worker(world.managers["b"].address):
        await eventually(lambda: world.session_holders() == ["b"])


async def test_rebooted_worker_is_accepted_once_old_session_is_silent(world: MultiManagerHarness) -> None:
    async with FreezableProxy(world.managers["a"].address).run() as proxy:
        async with world.worker(proxy.address):
            await world.wait_until_running()
            proxy.freeze()
        async with world.worker(world.managers["b"].address):
            await eventually(lambda: "b" in world.session_holders())


async def test_a_log_is_read_through_any_manager(world: MultiManagerHarness) -> None:
    async with world.worker(world.managers["a"].address):
        await world.wait_until_running()
        world.host.logs["container-of-t1"] = make_log_lines(1000)
        lines = []
        async with aclosing(
            world.managers["c"].dispatcher.logs(make_web_task(), wire.LogRequest(id="", task_id=""))
        ) as chunks:
            async for chunk in chunks:
                assert chunk.error == ""
                lines += [line for _, _, line in chunk.lines]
        assert lines == [f"line {number}\n".encode() for number in range(1000)]
    await eventually(lambda: not world.session_holders())
    with pytest.raises(Unavailable, match="node n1 is not connected"):
        await anext(world.managers["c"].dispatcher.logs(make_web_task(), wire.LogRequest(id="", task_id="")))


async def test_unresponsive_manager_does_not_block_requests_to_others(
    world: MultiManagerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b, c = world.managers.values()
    async with FreezableProxy(a.address).run() as proxy, world.worker(b.address):
        await world.wait_until_running()
        world.host.logs["container-of-t1"] = make_log_lines(1)
        c.other_managers._addresses = lambda: [proxy.address, b.address]
        for frozen in (False, True):  # the second pass has an open connection
            proxy.freeze() if frozen else None
            async with asyncio.timeout(10):
                chunk = await anext(c.dispatcher.logs(make_web_task(), wire.LogRequest(id="", task_id="")))
                assert chunk.lines
                assert not (await c.dispatcher.check_node_network("n1", wire.NetworkRequest(id=""))).error
        c.other_managers._addresses = lambda: [proxy.address]  # the only candidate for holding the session
        monkeypatch.setattr(managers, "PROBE_TIMEOUTS", RequestTimeout(0.2))
        expected = f"the node is not connected to any reachable manager, and the manager at {proxy.address} did not respond in time"
        with pytest.raises(Unavailable, match=expected):
            await c.dispatcher.check_node_network("n1", wire.NetworkRequest(id=""))


async def test_node_timeout_is_distinguished_from_missing_session(
    world: MultiManagerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b, _ = world.managers.values()
    monkeypatch.setattr(session, "NETWORK_CHECK_TIMEOUT", 0.0)
    async with world.worker(a.address):
        await world.wait_until_running()
        with pytest.raises(Unavailable, match="the node did not respond within 0 seconds"):
            await b.dispatcher.check_node_network("n1", wire.NetworkRequest(id=""))
    await eventually(lambda: not world.session_holders())
    with pytest.raises(Unavailable, match="the node is not connected to any manager"):
        await b.dispatcher.check_node_network("n1", wire.NetworkRequest(id=""))
