"""SSH agents that clients of POST /build offer: connections that wait until a command of the build wants to talk to one."""

from __future__ import annotations

import asyncio
from asyncio import StreamReader, StreamWriter
from contextlib import suppress

from aiohttp import web

from common.errors import InvalidArgument
from common.rendezvous import Rendezvous
from worker.api.http import RAW_STREAM_TYPE, HijackedConnection, hijack

AGENT_PATH = "/shoal/v1/build/agent"
_CHUNK_SIZE = 32 << 10
_AgentConnection = tuple[
    StreamReader, StreamWriter, asyncio.Event
]  # a connection from the build, and what is set when it has ended


class SshAgentBroker:
    def __init__(self) -> None:
        self._offers: Rendezvous[asyncio.Future[_AgentConnection]] = Rendezvous()  # by build and agent

    async def offer(self, request: web.Request) -> web.StreamResponse:
        """One connection to an agent, for one talk. The client opens the next one when this is taken."""
        build, id = request.query.get("build", ""), request.query.get("id", "")
        if not build or not id:
            raise InvalidArgument("name the build by build=… and the agent by id=…")
        await request.read()
        wire = await hijack(request, RAW_STREAM_TYPE)
        taken: asyncio.Future[_AgentConnection] = asyncio.get_running_loop().create_future()
        gone: asyncio.Future[bytes] = asyncio.create_task(
            wire.read()
        )  # an agent only answers: what comes unasked is the client's end
        try:
            with self._offers.offer((build, id), taken):
                await asyncio.wait((taken, gone), return_when=asyncio.FIRST_COMPLETED)
        finally:
            gone.cancel()
        if taken.done():
            reader, writer, ended = taken.result()
            try:
                await _relay(reader, writer, wire)
            finally:
                ended.set()
        return wire

    async def forward(self, build: str, id: str, reader: StreamReader, writer: StreamWriter) -> None:
        """Until one of the two ends. Nothing happens where no connection comes."""
        with suppress(TimeoutError):
            taken = await self._offers.get((build, id), take=True)
            ended = asyncio.Event()
            taken.set_result((reader, writer, ended))
            await ended.wait()


async def _relay(reader: StreamReader, writer: StreamWriter, wire: HijackedConnection) -> None:
    async def copy_requests() -> None:
        with suppress(ConnectionError):
            while data := await reader.read(_CHUNK_SIZE):
                await wire.send(data)

    async def copy_responses() -> None:
        with suppress(ConnectionError):
            while data := await wire.read():
                writer.write(data)
                await writer.drain()

    both = [asyncio.create_task(copy_requests()), asyncio.create_task(copy_responses())]
    try:
        await asyncio.wait(both, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for one in both:
            one.cancel()
        await asyncio.wait(both)
