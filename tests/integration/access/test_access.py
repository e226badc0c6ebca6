"""Checks which certificates can access each route of each port. The blob port is covered in tests/integration/images/test_peer_port.py."""

import asyncio
import re
import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock

import aiohttp
import msgspec
import pytest
from aiohttp.test_utils import TestClient, TestServer
from msgspec.structs import replace

from common.errors import Forbidden
from common.identity import NodeIdentity, requests
from common.identity.identity import standalone_identity
from common.identity.requests import RENEW_PATH
from common.identity.tls import LOCKED_ROLE, SERVER_NAME, NodeTlsContexts, PeerIdentity, pinned_roots_tls_context
from common.model import Node, NodeSpec
from common.net import tls_trust
from common.protocol.doctor import CLUSTER_DOCTOR_PATH, NetworkDiagnosisRequest
from common.protocol.registry_api import PUT_MANIFEST, Manifest, PutManifest
from common.settings import DaemonSettings
from manager.api.routes import peer_routes
from manager.api.server import create_peer_app, serve_peers
from manager.auth.ca import removal
from tests.harness.access import (
    Route,
    documented_access_table,
    format_access_table,
    routes_of,
    stub_handlers,
    stubbed_manager_app,
)
from tests.harness.certificates import CertificateAuthority
from tests.harness.manager import CLUSTER, Manager, issue_identity, manager
from tests.harness.ports import free_port
from worker.api import server as api
from worker.api.access.auth import ApiAuthenticator
from worker.api.metrics import metrics
from worker.api.transport.tls import ApiTls
from worker.daemon import WorkerDaemon
from worker.images.registry.auth import RegistryAuthenticator
from worker.images.registry.registry import ClusterRegistryServer
from worker.images.registry.server import create_registry_app

CERT_LIFETIME = timedelta(days=1)
PATH_PARAMETER = re.compile(r"\{[^}]*\}")


async def _contexts(server: Manager) -> dict[str, ssl.SSLContext]:
    """Return a client TLS context for each kind of caller."""
    identities = {role: await server.join(role) for role in ("worker", "manager")}
    for role in ("worker", "manager"):
        identities[f"removed {role}"] = await server.join(role)
        await server.store.commit(
            removal.node_removal_changes(server.store.view(), server.node(identities[f"removed {role}"].node_id))
        )
    former = identities["demoted manager"] = await server.join("manager")
    demoted = replace(server.node(former.node_id), spec=NodeSpec(), was_manager=False, demoted_at=datetime.now(UTC))
    await server.put(demoted)
    await server.put(Node(id="shut"))
    identities["locked manager"] = issue_identity(server, PeerIdentity("shut", LOCKED_ROLE, CLUSTER), CERT_LIFETIME)
    identities["manager of another cluster"] = issue_identity(
        server, PeerIdentity(identities["manager"].node_id, "manager", "other"), CERT_LIFETIME
    )
    return {"nobody": pinned_roots_tls_context(server.identity.roots)} | {
        name: NodeTlsContexts(identity).client for name, identity in identities.items()
    }


def _expected_status(caller: str, path: str, audience: str) -> int:
    if audience == "anybody" or caller == "manager":
        return 200
    if caller == "nobody":
        return 401
    is_member = caller in ("worker", "demoted manager", "locked manager") and not (
        caller == "locked manager" and path == RENEW_PATH
    )
    return 200 if is_member and audience == "nodes" else 403


async def test_peer_route_access_matches_documentation(tmp_path: Path) -> None:
    async with manager() as server:
        app = stubbed_manager_app(server, tmp_path)
        routes = routes_of(app)
        assert documented_access_table() == format_access_table(routes), (
            "the routes have changed: run python -m tests.harness.access"
        )
        audiences = {
            line.split("`")[1].split()[-1]: line.split("|")[2].strip()
            for line in documented_access_table().splitlines()[2:]
        }
        address = f"127.0.0.1:{free_port()}"
        async with serve_peers(app, address, server.tls):
            for caller, context in (await _contexts(server)).items():
                statuses = await _request_all_routes(address, context, routes, SERVER_NAME)
                expected = {route: _expected_status(caller, route[1], audiences[route[1]]) for route in routes}
                assert statuses == expected, caller


async def _request_all_routes(
    address: str, context: ssl.SSLContext, routes: list[Route], name: str | None = None
) -> dict[Route, int]:
    statuses = {}
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context)) as session:
        for method, path in routes:
            url = f"https://{address}{PATH_PARAMETER.sub('x', path)}"
            async with session.request(method, url, server_hostname=name) as response:
                statuses[method, path] = response.status
    return statuses


async def test_worker_can_change_only_its_own_images_and_network() -> None:
    async with manager() as server:
        worker, other, other_manager = await server.join(), await server.join(), await server.join("manager")
        address = f"127.0.0.1:{free_port()}"

        async def post(by: NodeIdentity, path: str, body: msgspec.Struct) -> None:
            await requests.call_manager_once("POST", address, path, NodeTlsContexts(by).client, body)

        def push_request(by: NodeIdentity, content: str) -> PutManifest:
            digest = f"sha256:{content * 64}"
            manifest = Manifest(digest=digest, size=1, media_type="application/vnd.oci.image.manifest.v1+json")
            return PutManifest(node_id=by.node_id, repository="app", manifest=manifest, tags=["1"])

        async with serve_peers(
            create_peer_app(peer_routes(server.context), server.context, CLUSTER), address, server.tls
        ):
            for content in "ab":
                await post(worker, PUT_MANIFEST, push_request(worker, content))
            with pytest.raises(Forbidden, match="app:1 was pushed from node"):
                await post(other, PUT_MANIFEST, push_request(other, "c"))
            await post(other, PUT_MANIFEST, push_request(other, "b"))  # a no-op
            await post(other_manager, PUT_MANIFEST, push_request(other_manager, "c"))
            with pytest.raises(Forbidden, match="can only repair its own network"):
                await post(worker, CLUSTER_DOCTOR_PATH, NetworkDiagnosisRequest(repair=True))
            await post(worker, CLUSTER_DOCTOR_PATH, NetworkDiagnosisRequest())
            await post(other_manager, CLUSTER_DOCTOR_PATH, NetworkDiagnosisRequest(repair=True))


async def test_every_api_route_requires_an_authorized_certificate(tmp_path: Path) -> None:
    authority, stranger = CertificateAuthority(tmp_path / "pki"), CertificateAuthority(tmp_path / "stranger")
    certificate, key = authority.issue("server", use="server")
    clients = {"client": authority.issue("client", use="client")}
    clients["metrics"] = authority.issue("metrics", use="client", unit="shoal-metrics")
    clients["stranger"] = stranger.issue("stranger", use="client")
    host = f"127.0.0.1:{free_port()}"
    settings = DaemonSettings(
        hosts=[f"tcp://{host}"], tls_ca=str(authority.file), tls_cert=str(certificate), tls_key=str(key)
    )
    standalone: Any = SimpleNamespace(
        is_standalone=True, identity=standalone_identity(), wait_for_trust_change=asyncio.Event().wait
    )
    tls = ApiTls(settings, standalone, MagicMock())
    check = ApiAuthenticator(MagicMock(), tls, MagicMock()).authenticate
    app = stub_handlers(
        api.create_api_app(
            [*metrics.MetricsEndpoint(*[MagicMock()] * 11).routes(), *WorkerDaemon.shared_routes(MagicMock())], check
        )
    )
    patterns = {("GET" if method == "*" else method, path) for method, path in routes_of(app)}
    routes = sorted(
        (method, version + path.replace("{cluster_path}", "nodes"))
        for method, path in patterns
        for version in ("", "/v1.44")
    )
    assert ("GET", "/v1.44/containers/json") in routes
    async with api.serve_api(app, settings, tls):
        for caller in ("client", "metrics"):
            statuses = await _request_all_routes(host, _context(authority, clients[caller]), routes)
            allowed = {route for route, status in statuses.items() if status == 200}
            metrics_routes = {("GET", "/metrics"), ("GET", "/v1.44/metrics")}
            assert allowed == (metrics_routes if caller == "metrics" else set(routes))
            assert {status for route, status in statuses.items() if route not in allowed} <= {403}
        for files in (None, clients["stranger"]):
            with pytest.raises(aiohttp.ClientError):
                await _request_all_routes(host, _context(authority, files), [("GET", "/_ping")])


def _context(authority: CertificateAuthority, files: tuple[Path, Path] | None) -> ssl.SSLContext:
    context = tls_trust.create_tls_client_context(authority.file)
    if files is not None:
        context.load_cert_chain(*files)
    return context


async def test_every_registry_route_requires_credentials_beyond_loopback(tmp_path: Path) -> None:
    (tmp_path / "users").write_text("")
    settings = DaemonSettings(root=tmp_path, state=tmp_path)
    registry = ClusterRegistryServer(settings, MagicMock(), MagicMock(), MagicMock(), lambda: 1)
    app = stub_handlers(create_registry_app(registry.routes(), RegistryAuthenticator(str(tmp_path / "users"))))
    async with TestClient(TestServer(app)) as client:
        for method, path in routes_of(app):
            response = await client.request(method, PATH_PARAMETER.sub("x", path))
            assert response.status == 401, (method, path)
