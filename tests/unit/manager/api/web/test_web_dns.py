"""Tests the doctor's checks of route hostnames, proxies and the ACME CA."""

import asyncio
import socket
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from email.utils import formatdate
from unittest.mock import AsyncMock, Mock

import pytest

from common.model import Cluster, Node, NodeDescription, NodeStatus, Service, ServiceSpec, WebConfig, WebRoute
from common.model.dashboard_domain import DashboardDomain
from common.net.local_addresses import is_link_local_or_unspecified
from common.protocol.checkup import ERROR, UNKNOWN, WARNING
from common.web.service_routes import CLUSTER_PROBE_PATH
from manager.api.web import web_doctor
from manager.store.base import PutObject, StoreView
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store
from manager.web_dns import HostnameChecker, HostnameProblem, _check_route_address, _dns_hint
from manager.web_probe import ProbeResult, ProxyProber
from tests.harness.ports import free_port
from tests.unit.manager.api.api import Api

LOOPBACK = "127.0.0.1"
SHOP = "shop.example.com"


@asynccontextmanager
async def canned_server(*responses: str) -> AsyncIterator[tuple[int, list[str]]]:
    """Run a server that writes the given responses and closes the connection. Yield its port and the requests it receives."""
    requests: list[str] = []

    async def handle_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests.append((await reader.readuntil(b"\r\n\r\n")).decode())
        for text in responses:
            writer.write(text.encode())
            await writer.drain()
        writer.close()

    async with await asyncio.start_server(handle_connection, LOOPBACK, 0) as server:
        yield server.sockets[0].getsockname()[1], requests


@asynccontextmanager
async def cluster_view(*hosts: str, config: WebConfig = WebConfig()) -> AsyncIterator[StoreView]:  # noqa: B008 (it is immutable)
    """Yield a view with a service that has these routes, and one node, which is down so that it is never probed."""
    async with open_store(InMemoryConsensusLog()) as store:
        node = Node(id="n", description=NodeDescription(hostname="n"), status=NodeStatus(state="down", addr=LOOPBACK))
        spec = ServiceSpec(name="web", web=[WebRoute(host=host, tls="off") for host in hosts])
        await store.commit(
            [PutObject(Cluster(id="c", web=config)), PutObject(node), PutObject(Service(id="s", spec=spec))]
        )
        yield store.view()


async def test_cluster_marker_distinguishes_own_proxies_from_other_servers() -> None:
    prober = ProxyProber("the-mark", {})
    async with canned_server("HTTP/1.1 200 OK\r\n\r\n", "the-mark") as (port, requests):
        assert (await prober.probe(LOOPBACK, SHOP, port)).error == ""
        assert (
            await ProxyProber("another", {}).probe(LOOPBACK, SHOP, port)
        ).error == f"another server responds on port {port}"
    assert requests[0].startswith(f"GET {CLUSTER_PROBE_PATH} HTTP/1.1\r\nHost: {SHOP}\r\n")
    closed = free_port()
    assert (await prober.probe(LOOPBACK, SHOP, closed)).error == f"port {closed} does not respond (Connection refused)"


async def test_probe_sends_proxy_header_only_to_nodes_that_trust_the_sender() -> None:
    async with canned_server("the-mark") as (port, requests):
        for nodes in ({LOOPBACK: "n"}, {}):
            assert (await ProxyProber("the-mark", nodes, ["127.0.0.0/8"]).probe(LOOPBACK, SHOP, port)).error == ""
    assert [text.partition(" ")[0] for text in requests] == ["PROXY", "GET"]


@pytest.mark.parametrize(
    ("code", "level", "text"),
    [
        (socket.EAI_NONAME, WARNING, "no DNS record found"),
        (socket.EAI_AGAIN, UNKNOWN, "DNS lookup failed on a manager: "),
    ],
)
async def test_unresolvable_hostnames_are_route_problems_unless_the_lookup_failed(
    code: int, level: str, text: str
) -> None:
    def fake_resolve(_: str) -> list[str]:
        raise socket.gaierror(code, "no answer")

    checker = HostnameChecker(fake_resolve)
    async with cluster_view("a.example", "b.example", "web.shop.localhost", "wiki.internal") as view:
        unchecked = await web_doctor.check_web_routes(view, [], checker)
    assert [finding.level for finding in unchecked] == ([UNKNOWN] if level == UNKNOWN else [])
    assert all(finding.text.startswith(f"a.example, b.example: {text}") and finding.next for finding in unchecked)
    listed = [*checker.problems_for(WebRoute(host="www.a.example", redirect_from=["a.example"]))]
    assert listed == ([f"a.example: {text}"] if level == WARNING else [])


async def test_hostname_reaches_the_cluster_only_if_the_proxy_responds(monkeypatch: pytest.MonkeyPatch) -> None:
    checker = HostnameChecker(lambda _: [LOOPBACK])
    async with cluster_view(SHOP) as view:
        for response, reaches in (("another site", False), (ProxyProber.from_view(view).marker, True)):
            monkeypatch.setattr(ProxyProber, "_fetch_response", AsyncMock(return_value=response))
            problem = "" if reaches else f"resolves to {LOOPBACK}, but another server responds on port 80"
            assert await checker.probe_reachability(view, SHOP) == (reaches, set(), reaches, problem)

        monkeypatch.setattr(ProxyProber, "_fetch_response", AsyncMock(side_effect=TimeoutError))
        assert await checker.probe_reachability(view, SHOP) == (False, {LOOPBACK}, True, "")


async def test_local_hostnames_are_not_resolved() -> None:
    def fake_resolve(host: str) -> list[str]:
        raise AssertionError(host)

    async with cluster_view("web.shop.localhost", "wiki.internal") as view:
        assert await web_doctor.check_web_routes(view, [], HostnameChecker(fake_resolve)) == []


async def test_recheck_resolves_only_hostnames_that_failed(manager: Api) -> None:
    lookups = []

    def fake_resolve(host: str) -> list[str]:
        lookups.append(host)
        return []  # the lookup no longer fails

    checker = HostnameChecker(fake_resolve)
    checker.problems[SHOP] = HostnameProblem("no DNS record found", "")
    await checker.recheck_failed(manager.store.view(), ["other.example"])
    assert lookups == []
    await checker.recheck_failed(manager.store.view(), [SHOP, "other.example"])
    assert (lookups, checker.problems) == ([SHOP], {})


def test_link_local_and_unspecified_addresses_are_recognized() -> None:
    results = {
        address: is_link_local_or_unspecified(address)
        for address in ("fe80::1%eth0", "::ffff:0.0.0.0", "127.0.0.1", "10.0.0.1", "web")
    }
    assert results == {
        "fe80::1%eth0": True,
        "::ffff:0.0.0.0": True,
        "127.0.0.1": False,
        "10.0.0.1": False,
        "web": False,
    }


@pytest.mark.parametrize(("skew", "level"), [(0, ""), (60, WARNING), (-3600, ERROR)])
async def test_clock_skew_against_the_ca_is_reported(skew: int, level: str) -> None:
    date = formatdate(time.time() + skew, usegmt=True)
    async with canned_server(f"HTTP/1.1 200 OK\r\nDate: {date}\r\nContent-Length: 2\r\n\r\n{{}}") as (port, _):
        findings = await web_doctor.check_acme_ca(WebConfig(directory=f"http://{LOOPBACK}:{port}/dir"))
    assert [finding.level for finding in findings] == ([level] if level else [])
    assert all("the certificate authority's" in finding.text for finding in findings)


async def test_unreachable_ca_is_a_warning() -> None:
    (finding,) = await web_doctor.check_acme_ca(WebConfig(directory=f"https://{LOOPBACK}:{free_port()}/dir"))
    assert finding.level == WARNING
    assert f"{LOOPBACK}:" in finding.text


@pytest.mark.parametrize("private", ["10.0.0.2", "192.168.1.2", "100.64.0.2", "fd00::2", LOOPBACK])
def test_dns_hint_omits_private_addresses(private: str) -> None:
    assert "at the public addresses of your nodes, or" in _dns_hint(ProxyProber("", {private: "a"}))
    assert "at your nodes (1.2.3.4), or" in _dns_hint(ProxyProber("", {private: "a", "1.2.3.4": "b"}))


@pytest.mark.parametrize(("version", "hint"), [((), "is not listening yet"), ((3, 0), "open ports 80 and 443")])
async def test_firewall_is_suspected_only_once_the_proxy_has_started(
    version: tuple[int, ...], hint: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(*_: object) -> str:
        raise ConnectionRefusedError

    monkeypatch.setattr(ProxyProber, "_fetch_response", refuse)
    checker = HostnameChecker(lambda _: [LOOPBACK])
    node = Node(id="n", description=NodeDescription(haproxy_version=version), status=NodeStatus(addr=LOOPBACK))
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(Cluster(id="c")), PutObject(node)])
        await checker.check_hosts(store.view(), [SHOP])
    assert hint in checker.problems[SHOP].hint


@pytest.mark.parametrize(
    ("status", "advice"), [(403, "Bot Fight Mode"), (520, "shoal doctor"), (524, "shoal doctor"), (530, "cloudflared")]
)
async def test_cloudflare_advice_depends_on_the_status(status: int, advice: str) -> None:
    response = f"HTTP/1.1 {status} Error\r\nserver: cloudflare\r\n\r\n"
    prober = Mock(nodes={}, probe=AsyncMock(return_value=ProbeResult("unexpected response", 80, response)))
    problem = await _check_route_address("192.0.2.1", "shop.example.com", prober, is_https_only=False)
    assert advice in problem.hint
    assert ("/.well-known/" in problem.hint) == (status == 403)


DASHBOARD = "dash.example.com"
OWN_RESPONSE = "HTTP/1.1 204 No Content\r\nx-shoal-scheme: dashboard\r\n\r\n"


@pytest.mark.parametrize("redirects_to_https", [False, True])
@pytest.mark.parametrize(
    ("response", "cause"),
    [
        (OWN_RESPONSE, ""),
        ("HTTP/1.1 200 OK\r\nx-shoal-scheme: https\r\n\r\n{marker}", "without the dashboard's server name"),
        ("HTTP/1.1 421 Misdirected Request\r\n\r\n", "changes its Host header"),
        ("HTTP/1.1 503 Service Unavailable\r\n\r\n", "sends no TLS server name"),
        ("HTTP/1.1 526 Error\r\nserver: cloudflare\r\n\r\n", "Cloudflare rejects the cluster's certificate"),
    ],
)
async def test_dashboard_check_names_how_a_load_balancer_breaks_https(
    monkeypatch: pytest.MonkeyPatch, response: str, cause: str, redirects_to_https: bool
) -> None:
    over_http = f"HTTP/1.1 301 Moved\r\nlocation: https://{DASHBOARD}/\r\n\r\n" if redirects_to_https else "{marker}"
    problem = await check_dashboard(monkeypatch, over_http, response)
    assert bool(problem) == bool(cause)
    assert problem is None or cause in problem.text


@pytest.mark.parametrize(
    "response",
    [
        TimeoutError(),
        ConnectionRefusedError(),
        "HTTP/1.1 200 OK\r\n\r\nthe router's own page",
        "HTTP/1.1 403 Forbidden\r\n\r\n",
        "HTTP/1.1 302 Found\r\nserver: cloudflare\r\n\r\n",
    ],
)
async def test_dashboard_check_accepts_a_front_proxy_that_does_not_admit_the_manager(
    monkeypatch: pytest.MonkeyPatch, response: str | OSError
) -> None:
    assert await check_dashboard(monkeypatch, "{marker}", response) is None


async def check_dashboard(
    monkeypatch: pytest.MonkeyPatch, over_http: str, over_https: str | OSError
) -> HostnameProblem | None:
    async def respond(prober: ProxyProber, _address: str, _host: str, port: int) -> str:
        await asyncio.sleep(0)
        response = over_https if port == 443 else over_http
        if isinstance(response, OSError):
            raise response
        return response.format(marker=prober.marker)

    monkeypatch.setattr(ProxyProber, "_fetch_response", respond)
    monkeypatch.setattr("manager.web_dns._HTTPS_PROBE_TIMEOUT", 0)  # the routes' shorter timeout must not apply
    checker = HostnameChecker(lambda _: [LOOPBACK])
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(Cluster(id="c", dashboard_domain=DashboardDomain(hostname=DASHBOARD, id="d")))])
        await checker.check_hosts(store.view(), [DASHBOARD])
    return checker.problems.get(DASHBOARD)
