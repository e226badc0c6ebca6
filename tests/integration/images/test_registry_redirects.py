"""Tests Debian's docker-registry with token authentication, behind a front that requires a password and then redirects to it."""

import asyncio
import base64
import json
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.typedefs import Handler
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, utils

from tests.harness.certificates import CertificateAuthority
from tests.harness.daemon import Daemon
from tests.harness.netns import socket_in
from tests.harness.registry import docker_registry

FRONT = "127.0.0.1:5000"
REGISTRY_PORT = 5001
REGISTRY = f"127.0.0.1:{REGISTRY_PORT}"
TOKEN_SERVER = "127.0.0.1:5002"
FRONT_AUTH = base64.b64encode(b"me:hush").decode()


class TokenServer:
    """Grants every request, and records what could identify the client."""

    def __init__(self, ca: CertificateAuthority) -> None:
        certificate, key = ca.issue("tokens", use="client")
        self._der = x509.load_pem_x509_certificate(certificate.read_bytes()).public_bytes(serialization.Encoding.DER)
        self._key = serialization.load_pem_private_key(key.read_bytes(), None)
        self.identities: list[str] = []

    async def handle(self, request: web.Request) -> web.Response:
        identity = request.headers.get("Authorization", "") + request.query.get("account", "") + await request.text()
        self.identities.append(identity)

        now = int(time.time())
        access = [{"type": "repository", "name": "app", "actions": ["pull", "push"]}]
        claims = {"iss": "test", "aud": "test", "nbf": now - 60, "exp": now + 3600, "access": access}
        return web.json_response({"token": self._sign(claims)})

    def _sign(self, claims: object) -> str:
        header = {"typ": "JWT", "alg": "ES256", "x5c": [base64.b64encode(self._der).decode()]}
        payload = ".".join(encode_base64url(json.dumps(part).encode()) for part in (header, claims))
        r, s = utils.decode_dss_signature(self._key.sign(payload.encode(), ec.ECDSA(hashes.SHA256())))
        return f"{payload}.{encode_base64url(r.to_bytes(32) + s.to_bytes(32))}"


def encode_base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


async def redirect_after_login(request: web.Request) -> web.Response:
    if request.headers.get("Authorization") != f"Basic {FRONT_AUTH}":
        return web.Response(status=401, headers={"WWW-Authenticate": 'Basic realm="front"'})
    return web.Response(status=307, headers={"Location": f"http://{REGISTRY}{request.path_qs}"})


@asynccontextmanager
async def serve_next_to(shoald: Daemon, address: str, handler: Handler) -> AsyncIterator[None]:
    runner = web.ServerRunner(web.Server(handler, access_log=None), shutdown_timeout=0.1)
    await runner.setup()
    try:
        await web.SockSite(runner, socket_in(Path("/run/netns") / shoald.netns, address)).start()
        yield
    finally:
        await runner.cleanup()


async def test_pull_follows_a_redirect_to_a_token_registry_without_the_password(
    shoald: Daemon, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ca = CertificateAuthority(tmp_path / "ca")
    tokens = TokenServer(ca)
    settings = {"realm": f"http://{TOKEN_SERVER}/", "service": "test", "issuer": "test", "rootcertbundle": str(ca.file)}
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))

    def push_and_pull() -> None:
        shoald.docker("create", "--name", "source", "busybox", "true")
        image_id = shoald.docker("commit", "source", f"{REGISTRY}/app:1").strip()
        shoald.docker("push", f"{REGISTRY}/app:1")
        shoald.docker("rmi", f"{REGISTRY}/app:1")
        shoald.remove_containers("source")
        assert "unauthorized" in shoald.shoal("pull", f"{FRONT}/app:1").stderr

        tokens.identities.clear()
        monkeypatch.setenv("DOCKER_AUTH_CONFIG", json.dumps({"auths": {FRONT: {"auth": FRONT_AUTH}}}))
        pulled = shoald.shoal("pull", f"{FRONT}/app:1")
        assert pulled.returncode == 0, pulled.stderr
        assert shoald.call_api(f"/images/{FRONT}/app:1/json")["Id"] == image_id

    with docker_registry(shoald, REGISTRY_PORT, token=settings):
        async with (
            serve_next_to(shoald, TOKEN_SERVER, tokens.handle),
            serve_next_to(shoald, FRONT, redirect_after_login),
        ):
            await asyncio.to_thread(push_and_pull)
    assert set(tokens.identities) == {""}


def test_push_sends_credentials_to_a_registry_named_with_its_default_port(
    shoald: Daemon, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An upload location omits the default port, as in registry.example.com:443."""
    host = "localhost:80"
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    (tmp_path / "config.json").write_text(json.dumps({"auths": {host: {"auth": FRONT_AUTH}}}))
    shoald.docker("tag", "busybox", f"{host}/app:1")
    with docker_registry(shoald, 80, account=("me", "hush")):
        assert "digest: sha256:" in shoald.docker("push", f"{host}/app:1")
