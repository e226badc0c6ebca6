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

from common.api import http
from common.errors import Unavailable
from common.identity.client import RequestTimeout
from common.identity.tls import Tls
from common.model import SECOND, Cluster, Node, NodeSpec, Task, TaskState
from common.model.node import ManagerStatus
from common.protocol import wire
from common.settings import Settings
from manager.auth.ca.authorizer import PeerAuthorizer
from manager.dispatcher import session
from manager.dispatcher.dispatcher import Dispatcher
from manager.dispatcher.remote import managers
from manager.dispatcher.remote.managers import ConnectedManagers
from manager.store.base import Change, Put
from manager.store.memory_log import MemoryLog
from manager.store.store import StateStore, open_store
from tests.conformance.test_session import FakeNetworks, make_log_lines
from tests.harness.identities import RootIssuer
from tests.harness.ports import free_port
from tests.harness.proxy import FreezableProxy
from tests.harness.serving import background_tasks, serving
from tests.harness.tasks import FakeHost, FixedMembership
from tests.harness.wait import eventually
from tests.unit.manager.dispatcher.objects import CLUSTER, make_web_task
from worker.agent.base import ContainerPhase
from worker.agent.client import ManagerSession

ROOT = RootIssuer()


class ManagerServer:
    """Runs one of several managers that share a store. The first address is the leader's."""

    def __init__(self, name: str, addresses: dict[str, str], store: StateStore) -> None:
        self.name, self.address = name, addresses[name]
        self.tls = Tls(ROOT.identity(name))
        leading = next(iter(addresses))
        self.others = ConnectedManagers(
            lambda: "" if name == leading else addresses[leading],
            lambda: [address for other, address in addresses.items() if other != name],
            lambda: self.tls.client,
        )
        self.dispatcher = Dispatcher(store, other_managers=self.others)
        self._store = store
        self._stack = AsyncExitStack()

    async def start(self) -> None:
        await self._stack.enter_async_context(self.others.open())
        app = http.create_application()
        app.middlewares.append(PeerAuthorizer(self._store, "cluster0").check)
        app.add_routes(self.dispatcher.routes())
        app.on_shutdown.append(self.dispatcher.stop)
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
        self._tls = Tls(ROOT.identity(node_id, role="worker"))

    def client_context(self) -> ssl.SSLContext:  # type: ignore[override]
        return self._tls.client


def manager_node(name: str, address: str) -> Node:
    status = ManagerStatus(addr=address, reachability="reachable")
    return Node(id=name, spec=NodeSpec(role="manager"), manager_status=status)


class MultiManagerHarness:
    def __init__(self, folder: Path, store: StateStore, bosses: dict[str, ManagerServer]) -> None:
        self.folder = folder
        self.store = store
        self.bosses = bosses
        self.host = FakeHost()

    @asynccontextmanager
    async def worker(self, *managers: str, run: str = "1") -> AsyncIterator[RemoteMembership]:
        settings = Settings(root=self.folder / run, state=self.folder)
        engine: Any = SimpleNamespace(settings=settings, networks=FakeNetworks())
        membership = RemoteMembership("n1", managers or [boss.address for boss in self.bosses.values()])
        async with background_tasks(ManagerSession(engine, membership, self.host).run()):
            yield membership

    def holders(self) -> list[str]:
        return [name for name, boss in self.bosses.items() if "n1" in boss.dispatcher.sessions]

    def state(self, id: str = "t1") -> TaskState:
        found = self.store.view().get(Task, id)
        assert found is not None
        return found.status.state

    def node(self) -> str:
        found = self.store.view().get(Node, "n1")
        assert found is not None
        return found.status.state

    async def settled(self) -> str:
        """Wait until the task runs, and return the manager that holds the session."""
        await eventually(lambda: self.state() is TaskState.RUNNING and len(self.holders()) == 1)
        return self.holders()[0]


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[MultiManagerHarness]:
    async with open_store(MemoryLog()) as store:
        await store.commit([*CLUSTER, Put(make_web_task())])
        addresses = {name: f"127.0.0.1:{free_port()}" for name in ("a", "b", "c")}
        await store.commit([Put(manager_node(name, address)) for name, address in addresses.items()])
        bosses = {name: ManagerServer(name, addresses, store) for name in addresses}
        for boss in bosses.values():
            await boss.start()
        yield MultiManagerHarness(tmp_path, store, bosses)
        for boss in bosses.values():
            await boss.stop()


async def test_worker_reconnects_to_another_manager_without_restarting_tasks(world: MultiManagerHarness) -> None:
    async with world.worker():
        first = await world.settled()
        calls = list(world.host.calls)
        await world.bosses[first].stop()
        await eventually(lambda: [name for name in world.holders() if name != first] != [])
        await world.store.commit([Put(make_web_task(2))])
        await eventually(lambda: world.state("t2") is TaskState.RUNNING)
        assert [call for call in world.host.calls if call[1] == "t1"] == [c for c in calls if c[1] == "t1"]


async def test_worker_switches_away_from_hung_manager(world: MultiManagerHarness) -> None:
    a, b = world.bosses["a"], world.bosses["b"]
    async with FreezableProxy(a.address).run() as proxy, world.worker(proxy.address) as membership:
        assert await world.settled() == "a"
        membership._managers.append(b.address)
        proxy.freeze()
        await eventually(lambda: "b" in world.holders())
        assert world.node() == "ready"


async def test_worker_skips_manager_that_hangs_on_connect(world: MultiManagerHarness) -> None:
    async with FreezableProxy(world.bosses["a"].address).run() as proxy:
        proxy.freeze()
        async with world.worker(proxy.address, world.bosses["b"].address):
            assert await world.settled() == "b"


async def test_follower_forwards_heartbeats_to_leader(world: MultiManagerHarness) -> None:
    cluster = Cluster(id="c")
    dispatcher = replace(cluster.spec.dispatcher, heartbeat_period=SECOND)
    await world.store.commit([Put(replace(cluster, spec=replace(cluster.spec, dispatcher=dispatcher)))])
    async with world.worker(world.bosses["b"].address):
        assert await world.settled() == "b"
        # n2 never connects and is marked down after the grace period. n1 would be too if its heartbeats were not forwarded.
        await eventually(
            lambda: [n.id for n in world.store.view().all(Node) if n.status.state == "down"] == ["n2", "a", "b", "c"]
        )
        assert world.node() == "ready"
    await eventually(lambda: world.node() == "down")


async def test_manager_that_cannot_reach_leader_closes_sessions(world: MultiManagerHarness) -> None:
    b = world.bosses["b"]
    async with world.worker(b.address) as membership:
        assert await world.settled() == "b"
        nobody = f"127.0.0.1:{free_port()}"
        b.others.leader = lambda: nobody  # type: ignore[method-assign]
        membership._managers.append(world.bosses["c"].address)
        await eventually(lambda: world.holders() == ["c"])
        assert world.node() == "ready"


async def test_uncommitted_status_is_resent_to_next_manager(
    world: MultiManagerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def commit(changes: Sequence[Change], *, leading: bool = False) -> int:
        raise Unavailable("no quorum")

    stuck = SimpleNamespace(view=world.store.view, commit=commit)
    b = world.bosses["b"]
    monkeypatch.setattr(b.dispatcher._context.statuses, "_store", stuck)
    async with world.worker(b.address) as membership:
        await eventually(
            lambda: world.host.containers["t1"].phase is ContainerPhase.RUNNING if world.host.containers else False
        )
        assert world.state() is TaskState.ASSIGNED
        membership._managers.append(world.bosses["c"].address)
        await eventually(lambda: world.state() is TaskState.RUNNING)
        assert world.holders() == ["c"]
        assert [what for what, _ in world.host.calls] == ["prepare", "start"]


async def test_cloned_node_identity_is_rejected_and_original_keeps_session(world: MultiManagerHarness) -> None:
    a, b = world.bosses["a"].dispatcher, world.bosses["b"].dispatcher
    async with world.worker(world.bosses["a"].address, run="first"):
        assert await world.settled() == "a"
        first = a._sessions["n1"]
        host, world.host = world.host, FakeHost()
        async with world.worker(world.bosses["b"].address, run="second"):
            session = await _next_rejection_reason(b)
            assert session.startswith("duplicate node ID n1: run `swarm leave --force`")
            assert (a._sessions["n1"], world.holders()) == (first, ["a"])
        assert world.host.calls == []
        world.host = host


async def _next_rejection_reason(dispatcher: Dispatcher) -> str:
    """Return the reason for the next session that the dispatcher rejects."""
    told: asyncio.Future[str] = asyncio.get_running_loop().create_future()
    refuse = dispatcher._refuse

    async def listen(socket: Any, error: BaseException, peer: Any) -> None:
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        if not told.done():
            told.set_result(str(error))
        await refuse(socket, error, peer)

    dispatcher._refuse = listen  # type: ignore[method-assign]
    return await asyncio.wait_for(told, 30)


async def test_restarted_worker_is_accepted_by_another_manager(world: MultiManagerHarness) -> None:
    async with world.worker(world.bosses["a"].address):
        await world.settled()
    async with world.worker(world.bosses["b"].address):
        await eventually(lambda: world.holders() == ["b"])


async def test_rebooted_worker_is_accepted_once_old_session_is_silent(world: MultiManagerHarness) -> None:
    async with FreezableProxy(world.bosses["a"].address).run() as proxy:
        async with world.worker(proxy.address):
            await world.settled()
            proxy.freeze()
        async with world.worker(world.bosses["b"].address):
            await eventually(lambda: "b" in world.holders())


async def test_a_log_is_read_through_any_manager(world: MultiManagerHarness) -> None:
    async with world.worker(world.bosses["a"].address):
        await world.settled()
        world.host.logs["container-of-t1"] = make_log_lines(1000)
        read = []
        async with aclosing(
            world.bosses["c"].dispatcher.logs(make_web_task(), wire.LogRequest(id="", task_id=""))
        ) as chunks:
            async for chunk in chunks:
                assert chunk.error == ""
                read += [line for _, _, line in chunk.lines]
        assert read == [f"line {number}\n".encode() for number in range(1000)]
    await eventually(lambda: not world.holders())
    with pytest.raises(Unavailable, match="node n1 is not connected"):
        await anext(world.bosses["c"].dispatcher.logs(make_web_task(), wire.LogRequest(id="", task_id="")))


async def test_unresponsive_manager_does_not_block_requests_to_others(
    world: MultiManagerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b, c = world.bosses.values()
    async with FreezableProxy(a.address).run() as proxy, world.worker(b.address):
        await world.settled()
        world.host.logs["container-of-t1"] = make_log_lines(1)
        c.others._addresses = lambda: [proxy.address, b.address]
        for frozen in (False, True):  # the second pass has an open connection
            proxy.freeze() if frozen else None
            async with asyncio.timeout(10):
                chunk = await anext(c.dispatcher.logs(make_web_task(), wire.LogRequest(id="", task_id="")))
                assert chunk.lines
                assert not (await c.dispatcher.check_node_network("n1", wire.NetworkRequest(id=""))).error
        c.others._addresses = lambda: [proxy.address]  # the only candidate for holding the session
        monkeypatch.setattr(managers, "PROBE_TIMEOUTS", RequestTimeout(0.2))
        expected = f"the node is not connected to any reachable manager, and the manager at {proxy.address} did not respond in time"
        with pytest.raises(Unavailable, match=expected):
            await c.dispatcher.check_node_network("n1", wire.NetworkRequest(id=""))


async def test_node_timeout_is_distinguished_from_missing_session(
    world: MultiManagerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b, _ = world.bosses.values()
    monkeypatch.setattr(session, "NETWORK_CHECK_TIMEOUT", 0.0)
    async with world.worker(a.address):
        await world.settled()
        with pytest.raises(Unavailable, match="the node did not respond within 0 seconds"):
            await b.dispatcher.check_node_network("n1", wire.NetworkRequest(id=""))
    await eventually(lambda: not world.holders())
    with pytest.raises(Unavailable, match="the node is not connected to any manager"):
        await b.dispatcher.check_node_network("n1", wire.NetworkRequest(id=""))
