"""Tests the hostname check against a mock of Cloudflare in front of the real HAProxy, in a private network namespace."""

import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from common.model import Cluster, Service, ServiceSpec, WebRoute
from common.model.dashboard_domain import DashboardDomain
from common.model.web import ProxyListenConfig
from common.protocol.checkup import ERROR
from common.protocol.wire import WebSettings
from manager.dispatcher.proxy_config import cluster_probe_token
from manager.findings.dashboard_domain import dashboard_domain_findings
from manager.findings.verdict import ServiceAssessor
from manager.state.status.problems import DNS
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store
from manager.web_dns import HostnameChecker
from tests.harness.webproxy import LOOPBACK_ADDRESS, client_pinned_to, proxy_testbed, service
from worker.proxy.local_ca import make_placeholder_certificate
from worker.proxy.plan import ProxyInputs

HOST = "shop.example.com"
CDN_ADDRESS = "127.0.2.1"


@pytest.fixture(autouse=True)
def tolerate_slow_probes(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("web_dns._HTTPS_PROBE_TIMEOUT", "web_dns.CHECK_TIMEOUT", "web_probe.PROBE_TIMEOUT"):
        monkeypatch.setattr(f"manager.{name}", 60)


@asynccontextmanager
async def mock_cloudflare(directory: Path, mode: str, *, always_https: bool) -> AsyncIterator[None]:
    """Forward to the proxy in the encryption mode flexible, full or strict."""

    async def forward(request: web.Request) -> web.Response:
        headers = {"Server": "cloudflare"}
        if always_https and not request.secure:
            return web.Response(status=301, headers=headers | {"Location": f"https://{HOST}{request.path}"})

        scheme = "http" if mode == "flexible" else request.scheme
        try:
            response = await origin.get(
                f"{scheme}://{HOST}{request.path}",
                headers={"X-Forwarded-Proto": request.scheme},
                ssl=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT) if mode == "strict" else False,
                allow_redirects=False,
            )
        except aiohttp.ClientConnectorCertificateError:
            return web.Response(status=526, headers=headers)
        return web.Response(status=response.status, headers={**response.headers, **headers}, body=await response.read())

    (directory / "cdn.pem").write_bytes(make_placeholder_certificate(HOST))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(directory / "cdn.pem")
    application = web.Application()
    application.router.add_get("/{path:.*}", forward)
    runner = web.AppRunner(application, shutdown_timeout=0.1)
    await runner.setup()
    try:
        async with client_pinned_to(LOOPBACK_ADDRESS) as origin:
            await web.TCPSite(runner, CDN_ADDRESS, 80).start()
            await web.TCPSite(runner, CDN_ADDRESS, 443, ssl_context=tls).start()
            yield
    finally:
        await runner.cleanup()


@pytest.mark.parametrize(
    ("mode", "tls", "trusted", "remedy"),
    [
        ("flexible", "", [], "from Flexible to Full"),
        ("flexible", "both", [], ""),
        ("flexible", "", ["127.0.0.0/8"], ""),
        ("full", "", [], ""),
        ("strict", "", [], "--dns cloudflare"),
    ],
)
async def test_verdict_agrees_with_visitors(
    tmp_path: Path, mode: str, tls: str, trusted: list[str], remedy: str
) -> None:
    route = WebRoute(host=HOST, tls=tls)
    shop = Service(id="s", spec=ServiceSpec(name="shop", web=[route]))
    checker = HostnameChecker(lambda _: [CDN_ADDRESS])
    async with proxy_testbed(tmp_path) as testbed, open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(Cluster(id="c")), PutObject(shop)])
        testbed.listen = ProxyListenConfig(addresses=[LOOPBACK_ADDRESS])
        testbed.restart()
        settings = WebSettings(probe_token=cluster_probe_token(store.view()), trusted=trusted)
        await testbed.set_services(service("s", route), needs=ProxyInputs(settings=settings))

        for always_https in (False, True):
            async with (
                mock_cloudflare(tmp_path, mode, always_https=always_https),
                client_pinned_to(CDN_ADDRESS) as visitor,
            ):
                await checker.check_hosts(store.view(), [HOST])
                async with visitor.get(f"https://{HOST}/", allow_redirects=False) as page:
                    assert (page.status == 200) == (not remedy)

            problems = ServiceAssessor(store.view(), checker).assess(shop).problems
            found = [(problem.level, remedy in problem.remedy) for problem in problems if problem.check == DNS]
            assert found == ([(ERROR, True)] if remedy else [])


@pytest.mark.parametrize(("trusted", "status"), [([], 308), (["127.0.0.0/8"], 421)])
async def test_dashboard_behind_a_decrypting_proxy_is_reported(tmp_path: Path, trusted: list[str], status: int) -> None:
    checker = HostnameChecker(lambda _: [CDN_ADDRESS])
    async with proxy_testbed(tmp_path) as testbed, open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(Cluster(id="c", dashboard_domain=DashboardDomain(hostname=HOST, id="d")))])
        testbed.listen = ProxyListenConfig(addresses=[LOOPBACK_ADDRESS])
        testbed.restart()
        settings = WebSettings(probe_token=cluster_probe_token(store.view()), trusted=trusted, dashboard_hostname=HOST)
        await testbed.set_services(needs=ProxyInputs(settings=settings))

        for always_https in (False, True):
            async with (
                mock_cloudflare(tmp_path, "flexible", always_https=always_https),
                client_pinned_to(CDN_ADDRESS) as visitor,
            ):
                await checker.check_hosts(store.view(), [HOST])
                async with visitor.get(f"https://{HOST}/", allow_redirects=False) as page:
                    assert page.status == status

            (finding,) = dashboard_domain_findings(store.view(), checker)
            assert finding.level == ERROR
            assert "without the dashboard's server name" in finding.text
