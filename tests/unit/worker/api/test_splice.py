import asyncio
import socket
from contextlib import closing
from typing import cast
from unittest.mock import Mock

import pytest

from worker.api.http import HijackedConnection
from worker.api.transport import splice
from worker.runtime.pipes import OutputPipes, open_pipe


async def test_output_of_a_filter_that_outlives_its_exec_is_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(splice, "_BACKGROUND_OUTPUT_TIMEOUT", 3600)
    loop = asyncio.get_running_loop()
    exited = loop.create_future()
    exited.set_result(None)

    ours, peer = socket.socketpair()
    peer.setblocking(False)
    incoming, outgoing = await asyncio.open_connection(sock=ours)
    client = HijackedConnection(incoming, outgoing)
    stdout, writer = open_pipe()
    pipes = cast(OutputPipes, Mock(readers={1: stdout}))

    with peer, stdout, writer, closing(outgoing):
        async with asyncio.timeout(30), asyncio.TaskGroup() as group:
            group.create_task(splice.splice_output(client, pipes, exited, outputs=[1], multiplexed=False))
            for line in (b"one\n", b"two\n", b"three\n", b"four\n"):
                writer.write(line)
                assert await loop.sock_recv(peer, 100) == line
            writer.close()
    await outgoing.wait_closed()
