"""Runs a Raft group in one process, with real time and disks, over a network that can be partitioned."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from pathlib import Path

import msgspec
from aiohttp import web

from common.api import http
from common.errors import Unavailable
from common.identity.tls import NodeTlsContexts, peer_from_request
from manager.store.raft.core import InstallSnapshot, Message, RaftCoreSettings, RaftMemberConfig
from manager.store.raft.log import RaftLog
from manager.store.raft.node import RaftOptions
from manager.store.raft.peers import RaftPeerTransport
from tests.harness.identities import RootIssuer
from tests.harness.logs import Recorder
from tests.harness.serving import serving
from tests.harness.wait import eventually

replace = msgspec.structs.replace
OPTIONS = RaftOptions(
    tick=0.01, timeout_ticks=400, snapshot_every=20, keep=5, core=RaftCoreSettings(election=20, heartbeat=4)
)


class InProcessTransport:
    """Carries one member's messages by function calls, checking incarnations as strictly as the real transport."""

    def __init__(self, network: InProcessNetwork, member: str) -> None:
        self._network = network
        self._member = member
        self.incarnations: dict[str, str] = {}

    @asynccontextmanager
    async def run(
        self, incarnation: str, deliver: Callable[[Message], None], lost: Callable[[str], None]
    ) -> AsyncIterator[None]:
        self._network.up[self._member] = incarnation, deliver
        try:
            yield
        finally:
            del self._network.up[self._member]

    def update_members(self, config: RaftMemberConfig) -> None:
        self.incarnations |= config.incarnations

    def send(self, message: Message) -> None:
        asyncio.get_running_loop().call_soon(self._network.deliver, message, self.incarnations)

    async def send_snapshot(self, message: InstallSnapshot, data: Iterator[bytes]) -> None:
        assembled = replace(message, snapshot=replace(message.snapshot, data=b"".join(data)))
        if not self._network.deliver(assembled, self.incarnations):
            raise Unavailable(f"{message.to} is unreachable")


class InProcessNetwork:
    """Connects members by function calls.

    `up` maps each running member to its incarnation and delivery callback. `cut` holds the partitioned members.
    """

    def __init__(self) -> None:
        self.up: dict[str, tuple[str, Callable[[Message], None]]] = {}
        self.cut: set[str] = set()
        self.transports: dict[str, InProcessTransport] = {}

    def transport(self, member: str) -> InProcessTransport:
        self.transports[member] = InProcessTransport(self, member)
        return self.transports[member]

    def address(self, member: str) -> str:
        return f"{member}.example:2377"

    def deliver(self, message: Message, incarnations: dict[str, str]) -> bool:
        if message.to not in self.up or {message.sender, message.to} & self.cut:
            return False
        incarnation, deliver = self.up[message.to]
        if message.sender in self.up:  # the receiver learns the sender's incarnation
            self.transports[message.to].incarnations.setdefault(message.sender, self.up[message.sender][0])
        if incarnations.get(message.to, "") != incarnation:
            return False
        deliver(message)
        return True


class PartitionableTransport(RaftPeerTransport):
    """Extends the real transport to drop messages to and from partitioned members."""

    def __init__(self, network: TlsNetwork, member: str, tls: NodeTlsContexts) -> None:
        super().__init__(member, network.address(member), context=lambda: tls.client, identify=node_id)
        self._network = network

    def run(
        self, incarnation: str, deliver: Callable[[Message], None], lost: Callable[[str], None]
    ) -> AbstractAsyncContextManager[None]:
        def deliver_unless_partitioned(message: Message) -> None:
            if not self._network.is_partitioned(message):
                deliver(message)

        return super().run(incarnation, deliver_unless_partitioned, lost)

    def send(self, message: Message) -> None:
        if not self._network.is_partitioned(message):
            super().send(message)


def node_id(request: web.Request) -> str | None:
    peer = peer_from_request(request)
    return peer.node_id if peer else None


class TlsNetwork:
    """Connects members by mutual TLS on loopback. Each of `ids` listens even while its log is stopped."""

    def __init__(self, *ids: str) -> None:
        self.root = RootIssuer()
        self.tls = {id: NodeTlsContexts(self.root.identity(id)) for id in ids}
        self._ports: dict[str, int] = {}
        self._peers: dict[str, PartitionableTransport | None] = dict.fromkeys(ids)
        self.routes: dict[str, list[web.RouteDef]] = {}  # served in addition to the Raft transport
        self.cut: set[str] = set()

    @asynccontextmanager
    async def run(self) -> AsyncIterator[None]:
        async with AsyncExitStack() as stack:
            for id in self.tls:
                self._ports[id] = await stack.enter_async_context(self._listen(id))
            yield

    def transport(self, member: str) -> PartitionableTransport:
        transport = self._peers[member] = PartitionableTransport(self, member, self.tls[member])
        return transport

    def address(self, member: str) -> str:
        return f"127.0.0.1:{self._ports[member]}"

    def is_partitioned(self, message: Message) -> bool:
        return bool({message.sender, message.to} & self.cut)

    @asynccontextmanager
    async def _listen(self, id: str) -> AsyncIterator[int]:
        async def serve(request: web.Request) -> web.StreamResponse:
            peers = self._peers[id]
            if peers is None:
                raise Unavailable(f"{id} is down")
            routes = [*peers.routes(), *self.routes.get(id, [])]
            handler = next(route.handler for route in routes if route.path == request.path)
            response = await handler(request)  # type: ignore[arg-type, misc]
            assert isinstance(response, web.StreamResponse)
            return response

        app = http.create_http_application()
        app.router.add_route("*", "/{path:.*}", serve)
        async with serving(app, tls=self.tls[id].server) as address:
            yield int(address.rpartition(":")[2])


Network = InProcessNetwork | TlsNetwork


class RaftGroup:
    """Starts and stops Raft members by ID on `network`."""

    def __init__(self, folder: Path, network: Network, options: RaftOptions = OPTIONS) -> None:
        self._directory = folder
        self._network = network
        self._options = options
        self.logs: dict[str, RaftLog] = {}
        self.machines: dict[str, Recorder] = {}
        self._runners: dict[str, tuple[asyncio.Task[None], asyncio.Event]] = {}

    def directory(self, id: str) -> Path:
        return self._directory / id

    def address(self, id: str) -> str:
        return self._network.address(id)

    async def start(self, id: str, *, joins: bool = False, force_new: bool = False) -> RaftLog:
        log = RaftLog(
            self.directory(id),
            id,
            address=self.address(id),
            joins=joins,
            force_new=force_new,
            options=self._options,
            transport=self._network.transport(id),
        )
        machine, opened, stop_event = Recorder(), asyncio.Event(), asyncio.Event()

        async def run_member() -> None:
            async with log.run(machine):
                opened.set()
                await stop_event.wait()

        task = asyncio.ensure_future(run_member())
        waiting = asyncio.ensure_future(opened.wait())
        await asyncio.wait((task, waiting), return_when=asyncio.FIRST_COMPLETED)
        waiting.cancel()
        if task.done():
            task.result()
        self.logs[id], self.machines[id], self._runners[id] = log, machine, (task, stop_event)
        return log

    async def stop(self, id: str) -> None:
        """Shut down a member gracefully, as SIGTERM does."""
        del self.logs[id]
        task, stop_event = self._runners.pop(id)
        stop_event.set()
        await task

    async def kill(self, id: str) -> None:
        """Stop a member abruptly, without notifying its peers."""
        self.logs[id]._require_node().stop()
        await self.stop(id)

    async def close(self) -> None:
        for id in list(self.logs):
            await self.stop(id)

    async def join(self, id: str) -> RaftLog:
        """Start `id` with an empty directory and have the leader add it."""
        log = await self.start(id, joins=True)
        leader = await self.leader()
        await self.logs[leader].add(id, self.address(id), log.incarnation)
        return log

    async def bootstrap(self, *ids: str) -> None:
        """Bootstrap a group with the first of `ids` and join the rest."""
        await self.start(ids[0])
        for id in ids[1:]:
            await self.join(id)

    async def leader(self, *among: str) -> str:
        """Wait for a leader among the given members (default: all) and return its ID."""
        leaders: list[str] = []

        def has_leader() -> bool:
            leaders[:] = [id for id, log in self.logs.items() if log.is_leader() and (not among or id in among)]
            return bool(leaders)

        await eventually(has_leader)
        return leaders[0]

    async def followers(self) -> list[str]:
        leader = await self.leader()
        return [id for id in self.logs if id != leader]

    async def wait_until_converged(self, *among: str) -> None:
        """Wait until the given members (default: all) have applied the same entries."""
        ids = among or tuple(self.logs)
        await eventually(lambda: len({tuple(self.machines[id].applied) for id in ids}) == 1)

    async def write(self, id: str, *entries: bytes) -> None:
        await asyncio.gather(*(self.logs[id].propose(entry) for entry in entries))
