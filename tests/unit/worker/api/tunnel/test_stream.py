"""Tests relaying a connection through another node."""

import asyncio

import pytest

from worker.api.transport.tunnel_stream import relay_streams


class _SilentStream:
    """A stream that never produces data and discards everything sent to it."""

    async def read(self) -> bytes:
        await asyncio.Event().wait()
        return b""

    async def send(self, data: bytes) -> None:
        pass

    async def write_eof(self) -> None:
        pass


class _DisconnectedClient(_SilentStream):
    async def read(self) -> bytes:
        return b""

    async def wait_disconnected(self) -> None:
        raise ConnectionResetError("client disconnected")


async def test_client_disconnect_raises_connection_reset() -> None:
    with pytest.raises(ConnectionResetError, match="client disconnected"):
        await relay_streams(_DisconnectedClient(), _SilentStream())
