"""Tests the registry's htpasswd authentication and listen addresses."""

import asyncio
import os
import socket
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request

from common.api import anonymous_connection, http
from common.errors import InvalidArgument, Unavailable
from common.net import tls_trust
from common.net.registry_address import (
    ListenAddress,
    is_local_registry,
    parse_listen_address,
    registry_listen_addresses,
)
from common.settings import DaemonSettings
from tests.harness.certificates import CertificateAuthority
from tests.harness.ports import free_port
from tests.harness.wait import eventually
from worker.images.registry import auth, server
from worker.images.registry.auth import RegistryAuthenticator, crypt

BCRYPT_SALT = "$2y$05$abcdefghijklmnopqrstuu"  # bcrypt salt with a low cost factor


def test_password_is_hashed_with_the_stored_hashs_algorithm() -> None:
    stored_hash = crypt("secret", BCRYPT_SALT)
    assert stored_hash.startswith("$2y$05$")
    assert crypt("secret", stored_hash) == stored_hash
    assert crypt("wrong", stored_hash) != stored_hash
    assert crypt("secret", "plain") == "*"


def test_unknown_user_is_checked_against_a_valid_dummy_hash() -> None:
    """Otherwise response times would reveal which user names exist."""
    assert crypt("anything", auth._UNKNOWN_USER_HASH) not in ("*", auth._UNKNOWN_USER_HASH)


def basic_auth_header(text: str) -> str:
    import base64

    return "Basic " + base64.b64encode(text.encode()).decode()


async def is_valid(authenticator: RegistryAuthenticator, header: str) -> bool:
    request = make_mocked_request("GET", "/", app=http.create_http_application())
    return await authenticator._is_valid_header(request, header)


async def test_htpasswd_file_is_reloaded_when_it_changes(tmp_path: Path) -> None:
    file = tmp_path / "users"
    file.write_text(f"# people\nme:{crypt('secret', BCRYPT_SALT)}\n\n")
    authenticator = RegistryAuthenticator(str(file))
    for text, valid in (("me:secret", True), ("me:wrong", False), ("you:secret", False), ("me", False)):
        assert await is_valid(authenticator, basic_auth_header(text)) is valid
    assert not await is_valid(authenticator, "")
    assert not await is_valid(authenticator, "Bearer x")
    assert not await is_valid(authenticator, "Basic !")
    file.write_text(f"you:{crypt('secret', BCRYPT_SALT)}\n")
    os.utime(file, (1, 1))
    assert not await is_valid(authenticator, basic_auth_header("me:secret"))
    assert await is_valid(authenticator, basic_auth_header("you:secret"))


async def test_htpasswd_file_accepts_utf16_and_rejects_cp1252(tmp_path: Path) -> None:
    file = tmp_path / "users"
    lines = f"Zoë:{crypt('secret', BCRYPT_SALT)}\r\nme:{crypt('secret', BCRYPT_SALT)}\r\n"
    file.write_text(lines, encoding="utf-16")
    assert await is_valid(RegistryAuthenticator(str(file)), basic_auth_header("Zoë:secret"))
    file.write_text(lines, encoding="cp1252")
    with pytest.raises(Unavailable, match="line 1 is not valid UTF-8"):
        await is_valid(RegistryAuthenticator(str(file)), basic_auth_header("me:secret"))


def test_listen_address_parsing() -> None:
    assert parse_listen_address("localhost:5000") == ListenAddress(("127.0.0.1", "::1"), 5000)
    assert parse_listen_address("[::]:5000") == ListenAddress(("::",), 5000)
    assert [
        address.is_loopback
        for address in registry_listen_addresses(["localhost:1", "127.0.0.2:1", "10.0.0.1:1", "off"])
    ] == [
        True,
        True,
        False,
    ]
    for text in ("localhost", "example.com:5000", "1.2.3.4:x", "1.2.3.4:99999", ":5000"):
        with pytest.raises(InvalidArgument):
            parse_listen_address(text)


def test_only_loopback_names_identify_the_nodes_own_registry() -> None:
    settings = ["localhost:5000", "10.0.0.1:5000"]
    assert all(is_local_registry(name, settings) for name in ("localhost:5000", "127.0.0.1:5000", "[::1]:5000"))
    assert not any(
        is_local_registry(name, settings) for name in ("localhost:5001", "localhost", "10.0.0.1:5000", "docker.io")
    )


def _is_listening(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


async def test_idle_connection_is_closed_only_if_unauthenticated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def handle_request(_: web.Request) -> web.Response:
        return web.Response(text="yes")

    async def connect() -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_connection("127.0.0.1", port, ssl=tls_trust.create_tls_client_context(ca.file))

    async def send_request(text: str) -> bytes:
        writer.write(f"GET / HTTP/1.1\r\nHost: x\r\nAuthorization: {basic_auth_header(text)}\r\n\r\n".encode())
        return await reader.readuntil(b"\r\n")

    (tmp_path / "users").write_text(f"me:{crypt('secret', BCRYPT_SALT)}\n")
    ca, port = CertificateAuthority(tmp_path / "ca"), free_port()
    certificate, key = ca.issue("server", use="server")
    settings = DaemonSettings(registry_cert=str(certificate), registry_key=str(key))
    app = server.create_registry_app([web.get("/", handle_request)], RegistryAuthenticator(str(tmp_path / "users")))
    server_task = asyncio.create_task(
        server._listen_with_tls(app, ListenAddress(("127.0.0.1",), port), server.server_ssl_context(settings))
    )
    await eventually(lambda: _is_listening(port))
    reader, writer = await connect()
    assert b"200" in await send_request("me:secret")
    monkeypatch.setattr(anonymous_connection, "UNAUTHENTICATED_TIMEOUT", 0.1)
    idle, idle_writer = await connect()
    async with asyncio.timeout(10):
        assert await idle.read() == b""
    assert (await reader.readuntil(b"yes")).endswith(b"yes")
    assert b"200" in await send_request("me:secret")
    for stream in (writer, idle_writer):
        stream.close()
    server_task.cancel()
