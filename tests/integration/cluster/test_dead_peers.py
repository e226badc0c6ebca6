"""Tests that a request to a peer ends when the peer's host dies, so that it does not hold up the sync of other replicas."""

import asyncio
from collections.abc import AsyncIterator

import aiohttp
import pytest

from tests.harness.netns import host, in_namespace
from worker.peers.client import PeerClient

TIMEOUT = 120  # seconds; the kernel alone would retransmit for much longer


async def test_upload_fails_if_its_last_bytes_are_never_acknowledged() -> None:
    accepted: asyncio.Queue[asyncio.StreamWriter] = asyncio.Queue()
    peers = PeerClient()

    async def send_after_power_failure() -> AsyncIterator[bytes]:
        in_namespace(
            test_host.inside,
            "nft",
            "table inet dead { chain input { type filter hook input priority 0; policy drop; }; }",
        )
        yield b"segment"

    with host() as test_host:
        server = await asyncio.start_server(lambda _, writer: accepted.put_nowait(writer), "127.0.0.1", 7946)
        async with server, peers.keep_open(), asyncio.timeout(TIMEOUT):
            with pytest.raises(aiohttp.ClientConnectionError):
                await peers.session.post("http://127.0.0.1:7946/", data=send_after_power_failure())
            writer = await accepted.get()
            writer.close()
