"""Forwards SSH agents for POST /build. The client opens connections in advance; they idle until a build step uses the agent."""

from __future__ import annotations

import asyncio
from asyncio import StreamReader, StreamWriter
from contextlib import suppress

from aiohttp import web

from common.aio.rendezvous import Rendezvous
from common.auth import caller
from common.errors import InvalidArgument
from worker.api.http import RAW_STREAM_TYPE, HijackedConnection, hijack

AGENT_PATH = "/shoal/v1/build/agent"
_CHUNK_SIZE = 32 << 10
# a connection from the build, and an event set when it closes
_AgentConnection = tuple[StreamReader, StreamWriter, asyncio.Event]


class SshAgentBroker:
    def __init__(self) -> None:
        self._offers: Rendezvous[asyncio.Future[_AgentConnection]] = Rendezvous()  # keyed by (user, build id, agent id)

    async def accept_agent_connection(self, request: web.Request) -> web.StreamResponse:
        """Accept a single-use agent connection. The client opens another as soon as the build uses it."""
        build, id = request.query.get("build", ""), request.query.get("id", "")
        if not build or not id:
            raise InvalidArgument("parameters 'build' and 'id' are required")
        await request.read()
        connection = await hijack(request, RAW_STREAM_TYPE)
        taken: asyncio.Future[_AgentConnection] = asyncio.get_running_loop().create_future()
        # an agent never writes first, so this completes only on disconnect
        disconnect: asyncio.Future[bytes] = asyncio.create_task(connection.read())
        try:
            with self._offers.offer((caller.current_caller().name, build, id), taken):
                await asyncio.wait((taken, disconnect), return_when=asyncio.FIRST_COMPLETED)
        finally:
            disconnect.cancel()
        if taken.done():
            reader, writer, closed = taken.result()
            try:
                await _relay(reader, writer, connection)
            finally:
                closed.set()
        return connection

    async def forward(self, user: str, build: str, id: str, reader: StreamReader, writer: StreamWriter) -> None:
        """Relay a build's connection to the agent until either side closes. Return silently if the client offers no connection."""
        with suppress(TimeoutError):
            taken = await self._offers.get((user, build, id), take=True)
            closed = asyncio.Event()
            taken.set_result((reader, writer, closed))
            await closed.wait()


async def _relay(reader: StreamReader, writer: StreamWriter, connection: HijackedConnection) -> None:
    async def copy_requests() -> None:
        with suppress(ConnectionError):
            while data := await reader.read(_CHUNK_SIZE):
                await connection.send(data)

    async def copy_responses() -> None:
        with suppress(ConnectionError):
            while data := await connection.read():
                writer.write(data)
                await writer.drain()

    tasks = [asyncio.create_task(copy_requests()), asyncio.create_task(copy_responses())]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
