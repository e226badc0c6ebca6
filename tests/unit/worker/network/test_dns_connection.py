"""Tests the daemon's connection to the resolver process."""

import asyncio
import socket

from worker.network.names.dns_connection import ResolverConnection
from worker.network.resolver.frames import FrameReader, encode_frame


async def test_sync_makes_a_round_trip_only_after_a_message_was_sent() -> None:
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    line, heard = ResolverConnection(ours), FrameReader()
    writing = asyncio.ensure_future(line.run_writer())
    reading = asyncio.ensure_future(anext(line.messages(), None))
    assert await line.sync() == {}
    line.send({"do": "stop", "id": "c"})
    waiting = asyncio.ensure_future(line.sync())
    found = []
    while len(found) < 2:
        await asyncio.to_thread(heard.read, theirs)
        found += heard.messages()
    assert found[0] == {"do": "stop", "id": "c"}
    assert not waiting.done()
    theirs.send(encode_frame({"tell": "synced", "number": found[1]["number"], "sums": {}}))
    await waiting
    assert await line.sync() == {}, "no message was sent since the last sync"
    theirs.close()
    await reading
    writing.cancel()
    line.close()
