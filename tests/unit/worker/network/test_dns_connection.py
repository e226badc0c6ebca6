"""Tests the daemon's connection to the resolver process."""

import asyncio
import socket

from worker.network.names.dns_connection import DnsResolverConnection
from worker.network.resolver.frames import ControlFrameReader, encode_control_frame


async def test_sync_makes_a_round_trip_only_after_a_message_was_sent() -> None:
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    connection, reader = DnsResolverConnection(ours), ControlFrameReader()
    writer_task = asyncio.ensure_future(connection.run_writer())
    reader_task = asyncio.ensure_future(anext(connection.messages(), None))
    assert await connection.wait_until_processed() == {}
    connection.send({"do": "stop", "id": "c"})
    sync_task = asyncio.ensure_future(connection.wait_until_processed())
    messages = []
    while len(messages) < 2:
        await asyncio.to_thread(reader.read, theirs)
        messages += reader.messages()
    assert messages[0] == {"do": "stop", "id": "c"}
    assert not sync_task.done()
    theirs.send(encode_control_frame({"tell": "synced", "number": messages[1]["number"], "sums": {}}))
    await sync_task
    assert await connection.wait_until_processed() == {}, "no message was sent since the last sync"
    theirs.close()
    await reader_task
    writer_task.cancel()
    connection.close()
