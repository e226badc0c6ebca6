"""Tests the worker's client for the manager API."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from common.errors import Unavailable
from common.settings import DaemonSettings
from manager.daemon import _record_store_error
from worker.membership.manager_api import LocalManagerClient


async def test_closed_client_returns_defaults_or_raises_unavailable(tmp_path: Path) -> None:
    membership: Any = SimpleNamespace(runs_manager=True, no_manager_reason=lambda: "", client_context=None)
    async with LocalManagerClient(DaemonSettings(state=tmp_path), membership) as manager:
        pass
    assert await manager.get("/shoal/v1/swarm-info", "nothing") == "nothing"
    with pytest.raises(Unavailable, match="the daemon is shutting down"):
        await manager.call("GET", "/swarm")


async def test_get_is_retried_after_a_dropped_connection_but_post_is_not(tmp_path: Path) -> None:
    """The server drops the first request of each kind. A write must not be applied twice."""
    methods: list[str] = []

    async def handle_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        methods.append((await reader.readuntil(b"\r\n\r\n")).decode().split()[0])
        if len(methods) != 1:
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}")
        writer.close()

    settings = DaemonSettings(state=tmp_path)
    membership: Any = SimpleNamespace(runs_manager=True, no_manager_reason=lambda: "", client_context=None)
    server = await asyncio.start_unix_server(handle_connection, settings.manager_socket)
    async with LocalManagerClient(settings, membership) as manager:
        assert await manager.call("GET", "/swarm") == b"{}"
        assert methods == ["GET", "GET"]
        methods.clear()
        with pytest.raises(Unavailable, match="is not responding"):
            await manager.call("POST", "/swarm/update")
        assert methods == ["POST"]
    server.close()
    await server.wait_closed()


async def test_error_names_the_store_until_it_has_opened(tmp_path: Path) -> None:
    settings = DaemonSettings(state=tmp_path)
    with pytest.raises(Unavailable), _record_store_error(settings.store_error_file):
        raise Unavailable("etcd is down")

    async with LocalManagerClient(settings, Mock(no_manager_reason=str, error="")) as manager:
        with pytest.raises(Unavailable, match="store unavailable: etcd is down"):
            await manager.call("GET", "/", wait=False)

        with _record_store_error(settings.store_error_file):
            pass
        with pytest.raises(Unavailable, match="it restarts automatically"):
            await manager.call("GET", "/", wait=False)
