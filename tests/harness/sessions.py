"""Runs a worker's session against a scripted manager, over a WebSocket on a UNIX socket."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from aiohttp import web

from bench.bare_session import BareSession
from common.model import Network, TaskState
from common.protocol import wire
from common.protocol.doctor import NetworkDifference
from common.protocol.wire import Hello, LogChunk, StatusBatch, Welcome
from common.settings import DaemonSettings
from tests.harness.serving import background_tasks, serving
from tests.harness.tasks import FakeHost, FixedMembership
from worker.agent.networks.service_networks import ServiceNetworkProgrammer
from worker.agent.session.client import ManagerSession

TIMEOUT = 5.0  # seconds


class FakeNetworks:
    """Records the networks and endpoints that the worker configures."""

    preserves_client_ip = True
    conflicting_ports = local_subnets = ()

    def __init__(self) -> None:
        self.resync_requested = asyncio.Event()
        self.network_ids: set[str] = set()
        self.endpoints: list[wire.ServiceEndpoint] = []

    def wireguard_info(self) -> None: ...

    def record_keys_sent(self, description: None) -> None: ...

    def rotate_keys(self, rotations: int) -> None: ...

    def attached_containers(self) -> list[str]:
        return ["own"]

    async def ensure_network(self, network: Network, *, wait: bool = False) -> None:
        self.network_ids.add(network.id)

    async def remove_unused(self, needed: Callable[[], set[str]]) -> None:
        self.network_ids &= needed()

    async def sync_encryption(self, network: Network) -> None: ...

    def data_path_sources(self, advertised: str) -> list[str]:
        return []

    async def set_peers(self, peers: list[wire.Peer]) -> None: ...

    async def set_endpoints(self, endpoints: list[wire.ServiceEndpoint]) -> None:
        self.endpoints = endpoints

    async def diagnose(self, networks: list[str], *, repair: bool) -> tuple[list[str], list[NetworkDifference]]:
        return [], []


class ScriptedManager:
    """Acts as the manager's end of one session."""

    def __init__(self, socket: web.WebSocketResponse, hello: Hello) -> None:
        self.socket = socket
        self.hello = hello
        self.states: dict[str, list[TaskState]] = {}
        self.chunks: list[LogChunk] = []

    async def send(self, message: wire.Message) -> None:
        await self.socket.send_bytes(wire.encode(message))

    async def receive(self) -> wire.FromWorker:
        async with asyncio.timeout(TIMEOUT):
            message = wire.decode_from_worker(await self.socket.receive_bytes())
        if isinstance(message, StatusBatch):
            for update in message.updates:
                self.states.setdefault(update.task_id, []).append(update.status.state)
        if isinstance(message, LogChunk):
            self.chunks.append(message)
        return message

    async def wait_until_closed(self) -> None:
        async with asyncio.timeout(TIMEOUT):
            while not self.socket.closed:
                await self.socket.receive()

    async def wait_for_state(self, id: str, state: TaskState) -> None:
        while state not in self.states.get(id, []):
            await self.receive()


class SessionHarness:
    """Provides a restartable worker and a manager that the test controls."""

    def __init__(self, folder: Path) -> None:
        self.settings = DaemonSettings(root=folder / "root", state=folder)
        self.host = FakeHost()
        self.networks = FakeNetworks()
        self.membership = FixedMembership("node", self.settings.manager_socket)
        self.sessions: asyncio.Queue[ScriptedManager] = asyncio.Queue()
        self.stopping = asyncio.Event()
        self.heartbeat_interval, self.silence_timeout = 0.05, 60.0

    async def accept(self, request: web.Request) -> web.WebSocketResponse:
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        hello = wire.decode_from_worker(await socket.receive_bytes())
        assert isinstance(hello, Hello)
        timing = {"heartbeat": self.heartbeat_interval, "silence_timeout": self.silence_timeout}
        await socket.send_bytes(wire.encode(Welcome(node_id=hello.node_id, **timing)))
        self.sessions.put_nowait(ScriptedManager(socket, hello))
        await self.stopping.wait()
        return socket

    @asynccontextmanager
    async def manager(self) -> AsyncIterator[None]:
        app = web.Application()
        app.router.add_get("/shoal/v1/session", self.accept)
        async with serving(app, self.settings.manager_socket):
            try:
                yield
            finally:
                self.stopping.set()
        self.stopping.clear()

    @asynccontextmanager
    async def worker(self) -> AsyncIterator[ManagerSession]:
        networks: Any = self.networks
        session = BareSession(self.settings, self.membership, self.host, ServiceNetworkProgrammer(networks))
        async with background_tasks(session.run()):
            yield session

    async def next_session(self) -> ScriptedManager:
        async with asyncio.timeout(TIMEOUT):
            return await self.sessions.get()
