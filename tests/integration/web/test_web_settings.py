"""Tests the effect of each route setting with the real HAProxy."""

import asyncio
import gzip
from collections.abc import AsyncIterator
from itertools import product
from pathlib import Path

import pytest

from common.model import WebRoute
from common.protocol.wire import WebSettings
from tests.harness.webproxy import LOOPBACK_ADDRESS, PORT, ProxyTestbed, client_pinned_to, proxy_testbed, service
from worker.proxy.plan import ProxyInputs

pytestmark = pytest.mark.debian_haproxy

SHOP_URL = "https://shop.example.com/"
TASK_ADDRESSES = ("127.0.1.1", "127.0.1.2")
# Hashes of "pa ss" from htpasswd -m, -B and -s, and from openssl passwd -6.
PASSWORD_HASHES = {
    "apr1": "$apr1$abcdefgh$OsjPgQUWMAtMNmB0bA7mk.",
    "bcrypt": "$2y$05$69tn2ZJJhjTw.XIRShTsdOSdNJR24KdKjLoCTmHU0H14UXeRm1WNO",
    "sha": "{SHA}U5lVQVt3jUxILaL251beisJ5kRY=",
    "crypt": "$6$abcdefgh$aAcROoG551kYhUKpAjxWZFUqHvnEd42OxGLdK9YDmQWc.aM2LXklTwKBA0EyqYCJQoTcPGOpSAefW.b3NdZJ3.",
}


@pytest.fixture
async def testbed(tmp_path: Path) -> AsyncIterator[ProxyTestbed]:
    async with proxy_testbed(tmp_path, *TASK_ADDRESSES) as harness:
        yield harness


async def test_paths_of_one_host_route_to_different_services(testbed: ProxyTestbed) -> None:
    await testbed.set_services(
        service("s1", WebRoute(host="shop.example.com")),
        service("s2", WebRoute(host="shop.example.com", path="/api", strip=True)),
        service("s3", WebRoute(host="*.example.com", headers={"X-Any": "yes"})),
        service("s4", WebRoute(host="shop.example.com", path="/one", exact=True, headers={"X-One": "yes"})),
    )
    assert ["x-one" in (await testbed.get(f"{SHOP_URL}{path}")).headers for path in ("one?x", "one/x", "one/")] == [
        1,
        0,
        0,
    ]
    assert (await testbed.get(f"{SHOP_URL}apix//y?z=%41")).echoed["path"] == "/apix//y?z=%41"
    inner = (await testbed.get(f"{SHOP_URL}%61pi/v1?a=b")).echoed
    assert (inner["path"], inner["headers"]["x-forwarded-prefix"]) == ("/v1?a=b", "/api")
    assert (await testbed.get(f"{SHOP_URL}x/../api")).echoed["path"] == "/"
    assert (await testbed.get("https://other.example.com/")).headers["x-any"] == "yes"
    assert (await testbed.get("http://a.b.example.com/")).status == 404


async def test_redirects_and_plain_http_routes(testbed: ProxyTestbed) -> None:
    await testbed.set_services(
        service("s1", WebRoute(host="shop.example.com", redirect_from=["www.example.com"])),
        service("s2", WebRoute(host="old.example.com", redirect="https://new.example.com/x/")),
        service("s3", WebRoute(host="plain.example.com", tls="off")),
        service("s4", WebRoute(host="both.example.com", tls="both")),
        service(
            "s5",
            WebRoute(host="a.example", path="/old", redirect="https://b.example/landing", redirect_permanent=True),
            WebRoute(host="a.example", path="/blog", redirect="https://b.example"),
            WebRoute(host="a.example", path="/find", redirect="https://b.example/?q=1%20"),
            WebRoute(host="a.example", exact=True, redirect="https://b.example/start"),
        ),
    )
    for url, status, location in (
        ("http://shop.example.com/a?b", 308, "https://shop.example.com/a?b"),
        ("https://www.example.com/a?b", 308, "https://shop.example.com/a?b"),
        ("http://old.example.com/a%20b", 307, "https://new.example.com/x/a%20b"),
        ("http://a.example/old", 308, "https://b.example/landing"),
        ("http://a.example/old?a=%7E", 308, "https://b.example/landing?a=%7E"),
        ("http://a.example/old/a?b", 308, "https://b.example/landing/a?b"),
        ("http://a.example/blog/a", 307, "https://b.example/blog/a"),
        ("http://a.example/find/a", 307, "https://b.example/?q=1%20"),
        ("http://a.example/", 307, "https://b.example/start"),
    ):
        response = await testbed.get(url)
        assert (response.status, response.headers["location"]) == (status, location)
    for url in ("http://plain.example.com/", "http://both.example.com/", "https://both.example.com/"):
        assert (await testbed.get(url)).status == 200


async def test_custom_headers_are_set_and_forged_forwarding_headers_replaced(testbed: ProxyTestbed) -> None:
    route = WebRoute(
        host="shop.example.com",
        headers={"Strict-Transport-Security": "max-age=9; \"a\" 'b' #%[src]", "Server": ""},
        request_headers={"X-Shop": "100% \\ ${HOME}", "User-Agent": ""},
    )
    await testbed.set_services(service("s1", route))
    forged = (
        "-H",
        "X-Forwarded-For: 9.9.9.9",
        "-H",
        "Forwarded: for=9.9.9.9",
        "-H",
        "X-Real-IP: 9.9.9.9",
        "-H",
        "X-Forwarded-Port: 9",
    )
    response = await testbed.get(SHOP_URL, *forged, outside=True)
    assert response.headers["strict-transport-security"] == "max-age=9; \"a\" 'b' #%[src]"
    assert "server" not in response.headers
    received = response.echoed["headers"]
    assert received["x-shop"] == "100% \\ ${HOME}"
    assert "user-agent" not in received
    assert "forwarded" not in received
    assert received["x-forwarded-port"] == "443"
    client = testbed.host.outside_address
    assert [received[f"x-{name}"] for name in ("forwarded-for", "real-ip", "forwarded-proto", "forwarded-host")] == [
        client,
        client,
        "https",
        "shop.example.com",
    ]


async def test_trusted_proxies_supply_client_address(testbed: ProxyTestbed) -> None:
    endpoint = service("s1", WebRoute(host="shop.example.com"))
    proxy_network = f"{testbed.host.outside_address}/32"
    await testbed.set_services(
        endpoint, needs=ProxyInputs(settings=WebSettings(trusted=[proxy_network, "10.9.0.0/16"]))
    )
    forwarded = ("-H", "X-Forwarded-For: 6.6.6.6, 9.9.9.9, 10.9.1.1", "-H", "X-Forwarded-Proto: https")
    received = (await testbed.get("http://shop.example.com/", *forwarded, outside=True)).echoed["headers"]
    assert [received[f"x-forwarded-{name}"] for name in ("for", "proto", "port")] == ["9.9.9.9", "https", "443"]
    assert received["x-forwarded-host"] == "shop.example.com"
    assert (await testbed.get("http://shop.example.com/", *forwarded)).status == 308
    await testbed.set_services(
        endpoint, needs=ProxyInputs(settings=WebSettings(trusted=[proxy_network], proxy_protocol=True))
    )
    received = (await testbed.get(SHOP_URL, "--haproxy-protocol", outside=True)).echoed["headers"]
    assert received["x-forwarded-for"] == testbed.host.outside_address
    assert (await testbed.get(SHOP_URL)).echoed["headers"]["x-forwarded-for"] == LOOPBACK_ADDRESS


async def receive_forwarding_headers(testbed: ProxyTestbed, *headers: str, outside: bool) -> dict[str, str]:
    options = [option for header in headers for option in ("-H", header)]
    received = (await testbed.get("http://shop.example.com/", *options, outside=outside)).echoed["headers"]
    return {name.removeprefix("x-forwarded-"): value for name, value in received.items() if "forwarded" in name}


async def test_trusted_proxy_supplies_only_address_scheme_and_named_headers(testbed: ProxyTestbed) -> None:
    endpoint = service("s1", WebRoute(host="shop.example.com", tls="both"))
    trusted = [f"{testbed.host.outside_address}/32"]
    sent = (
        *("X-Forwarded-For: 9.9.9.9", "X-Forwarded-Proto: https", "X-Forwarded-Host: forged.example"),
        *("X-Forwarded-Host: public.example", "X-Forwarded-Port: 1", "X-Forwarded-User: Doe, Jo %[src]"),
        *("X-Forwarded-Prefix: /forged", "Forwarded: host=forged.example"),
    )
    expected = {"for": "9.9.9.9", "proto": "https", "host": "shop.example.com", "port": "443"}
    upgrading = WebSettings(trusted=trusted, trusted_headers=None)
    await testbed.set_services(endpoint, needs=ProxyInputs(settings=upgrading))
    kept = {"host": "public.example", "port": "1", "prefix": "/forged", "user": "Doe, Jo %[src]"}
    assert await receive_forwarding_headers(testbed, *sent, outside=True) == expected | kept

    await testbed.set_services(endpoint, needs=ProxyInputs(settings=WebSettings(trusted=trusted, trusted_headers=[])))
    assert await receive_forwarding_headers(testbed, *sent, outside=True) == expected
    with_port = await receive_forwarding_headers(testbed, *sent, "Host: shop.example.com:8443", outside=True)
    assert with_port == expected | {"host": "shop.example.com:8443", "port": "8443"}

    names = ["X-Forwarded-Host", "X-Forwarded-User", "X-Forwarded-A)\n  http-request deny"]
    settings = WebSettings(trusted=trusted, trusted_headers=names)
    await testbed.set_services(endpoint, needs=ProxyInputs(settings=settings))
    named = {"host": "public.example", "user": "Doe, Jo %[src]"}
    assert await receive_forwarding_headers(testbed, *sent, outside=True) == expected | named
    assert await receive_forwarding_headers(testbed, *sent[:2], outside=True) == expected
    untrusted = {"for": LOOPBACK_ADDRESS, "proto": "http", "host": "shop.example.com", "port": "80"}
    assert await receive_forwarding_headers(testbed, *sent, outside=False) == untrusted


async def test_each_visitor_on_a_trusted_proxys_connection_has_its_own_address(testbed: ProxyTestbed) -> None:
    inputs = ProxyInputs(settings=WebSettings(trusted=[f"{LOOPBACK_ADDRESS}/32"]))
    await testbed.set_services(service("s1", WebRoute(host="shop.example.com")), needs=inputs)
    async with client_pinned_to(LOOPBACK_ADDRESS) as front_proxy:
        for visitor in ("192.0.2.1", "192.0.2.2"):
            response = await front_proxy.get(SHOP_URL, headers={"X-Forwarded-For": visitor})
            assert (await response.json())["headers"]["x-forwarded-for"] == visitor


async def test_localhost_routes_are_hidden_from_remote_clients(testbed: ProxyTestbed) -> None:
    await testbed.set_services(
        service("s1", WebRoute(host="shop.localhost")), service("s2", WebRoute(host="shop.example.com"))
    )
    assert (await testbed.get("https://shop.localhost/")).status == 200
    assert (await testbed.get("https://shop.localhost/", outside=True)).status == 404
    assert (await testbed.get(SHOP_URL, outside=True)).status == 200


@pytest.mark.parametrize("kind", PASSWORD_HASHES)
async def test_basic_auth_checks_passwords_from_secret(testbed: ProxyTestbed, kind: str) -> None:
    settings = WebSettings(accounts={"users": f"tom:{PASSWORD_HASHES[kind]}\r\nann:x\n".encode()})
    endpoint = service("s1", WebRoute(host="shop.example.com", basic_auth_secret="users"))
    await testbed.set_services(endpoint, needs=ProxyInputs(settings=settings))
    for credentials, status in (("tom:pa ss", 200), ("tom:pa ss", 200), ("tom:x", 401), ("ann:x", 401), ("", 401)):
        assert (await testbed.get(SHOP_URL, *(("-u", credentials) if credentials else ()))).status == status
    await testbed.set_services(endpoint)
    assert (await testbed.get(SHOP_URL, "-u", "tom:pa ss")).status == 503, (
        "all requests are rejected while the credentials are unavailable"
    )


async def test_basic_auth_accepts_inline_users(testbed: ProxyTestbed) -> None:
    """Inline users are accepted in addition to those from the route's secret, if it has one."""
    inline_users = [f"ann:{hash}" for hash in PASSWORD_HASHES.values()][:1]
    both = WebRoute(host="shop.example.com", users=inline_users, basic_auth_secret="users")
    settings = WebSettings(accounts={"users": f"tom:{[*PASSWORD_HASHES.values()][-1]}".encode()})
    await testbed.set_services(
        service("s1", both),
        service("s2", WebRoute(host="b.example", users=inline_users)),
        needs=ProxyInputs(settings=settings),
    )
    for url, status in ((SHOP_URL, 200), ("https://b.example/", 401)):
        assert (await testbed.get(url, "-u", "tom:pa ss")).status == status
        assert (await testbed.get(url, "-u", "ann:pa ss")).status == 200
        assert (await testbed.get(url)).status == 401


async def test_allowlist_rate_limit_and_max_body_are_enforced(testbed: ProxyTestbed) -> None:
    await testbed.set_services(
        service("s1", WebRoute(host="shop.example.com", allow=[f"{testbed.host.outside_address}/32", "fd00::/8"])),
        service("s2", WebRoute(host="slow.example.com", rate="3/h")),
        service("s3", WebRoute(host="small.example.com", max_body=100_000)),
    )
    assert [(await testbed.get(SHOP_URL, outside=outside)).status for outside in (True, False)] == [200, 403]
    assert [(await testbed.get("https://slow.example.com/")).status for _ in range(4)] == [200, 200, 200, 429]
    for size, status in ((100_000, 200), (100_001, 413)):
        body = testbed.directory / "body"
        body.write_bytes(bytes(size))
        for version, expect in product(("--http1.1", "--http2"), ("Expect:", "Expect: 100-continue")):
            upload = ("--data-binary", f"@{body}", "-H", expect, version)  # 100-continue delays the body
            assert (await testbed.get("https://small.example.com/", *upload)).status == status
    body.write_bytes(bytes(1_000_000))
    for version in ("--http1.1", "--http2"):
        chunked = ("-H", "Transfer-Encoding: chunked", "-H", "Content-Length:", "-H", "Expect:", version)
        response = await testbed.get("https://small.example.com/", *chunked, "-T", str(body))
        assert response.status == 413


async def test_custom_error_pages_are_served(testbed: ProxyTestbed) -> None:
    page = b"<h1>%[src] 'we' \"are\" back soon</h1>" + b" " * 30_000
    inputs = ProxyInputs(settings=WebSettings(pages={"p1": page}))
    errors = {"503": "p1", "404": "p1"}
    await testbed.set_services(
        service("s1", WebRoute(host="shop.example.com", errors=errors)),
        service("s2", WebRoute(host="away.example.com", errors=errors), tasks=()),
        service("s3", WebRoute(host="closed.example.com", errors=errors, maintenance=True)),
        needs=inputs,
    )
    for url, status in (
        ("https://shop.example.com/status/404", 404),
        ("https://away.example.com/", 503),
        ("https://closed.example.com/", 503),
    ):
        response = await testbed.get(url)
        assert (response.status, response.body) == (status, page.decode())
    assert "own page" in (await testbed.get("https://shop.example.com/status/500")).body


async def test_timeout_exempts_event_streams_and_websockets(testbed: ProxyTestbed) -> None:
    await testbed.set_services(
        service("s1", WebRoute(host="shop.example.com", timeout=300_000_000, max_body=1000, compress=True))
    )
    assert (await testbed.get(f"{SHOP_URL}slow")).status == 504
    events = await testbed.get(f"{SHOP_URL}events", "-H", "Accept: text/event-stream")
    assert events.body == "data: 0\n\ndata: 1\n\n"
    async with (
        client_pinned_to(LOOPBACK_ADDRESS) as client,
        client.ws_connect("wss://shop.example.com/socket") as socket,
    ):
        await socket.send_str("one")
        assert await socket.receive_str() == "127.0.1.1 one"
        await asyncio.sleep(0.4)  # longer than the route's timeout
        await socket.send_str("two")
        assert await socket.receive_str() == "127.0.1.1 two"


async def test_compression_http2_and_the_proxy_protocol(testbed: ProxyTestbed) -> None:
    await testbed.set_services(
        service("s1", WebRoute(host="shop.example.com", compress=True)),
        service("s2", WebRoute(host="grpc.example.com", protocol="h2c", port=PORT + 1)),
        service("s3", WebRoute(host="proxy.example.com", proxy_protocol="v1", port=PORT + 2)),
    )
    compressed = await testbed.get(
        SHOP_URL, "-H", "Accept-Encoding: gzip", "--output", str(testbed.directory / "packed")
    )
    assert compressed.headers["content-encoding"] == "gzip"
    assert b'"path": "/"' in gzip.decompress((testbed.directory / "packed").read_bytes())
    for version in ("--http2", "--http1.1"):
        assert (await testbed.get(SHOP_URL, version)).status == 200
    preamble = asyncio.get_running_loop().create_future()

    async def capture_preamble(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if not preamble.done():
            preamble.set_result(await reader.read(24))
        writer.close()

    for port, host, expected in (
        (1, "grpc", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
        (2, "proxy", f"PROXY TCP4 {LOOPBACK_ADDRESS} ".encode()),
    ):
        preamble = asyncio.get_running_loop().create_future()
        async with await asyncio.start_server(capture_preamble, "127.0.1.1", PORT + port):
            await testbed.get(f"https://{host}.example.com/")
            assert (await preamble).startswith(expected)


async def test_sticky_sessions_and_weighted_routes(testbed: ProxyTestbed) -> None:
    await testbed.set_services(
        service("s1", WebRoute(host="shop.example.com", sticky=True), tasks=TASK_ADDRESSES),
        service("s2", WebRoute(host="canary.example.com", weight=90), tasks=TASK_ADDRESSES[:1]),
        service("s3", WebRoute(host="canary.example.com", weight=10), tasks=TASK_ADDRESSES[1:]),
    )
    jar = ("-b", str(testbed.directory / "jar"), "-c", str(testbed.directory / "jar"))
    assert len({(await testbed.get(SHOP_URL, *jar)).echoed["task"] for _ in range(4)}) == 1
    assert {(await testbed.get(SHOP_URL)).echoed["task"] for _ in range(4)} == {*TASK_ADDRESSES}
    async with client_pinned_to(LOOPBACK_ADDRESS) as client:
        responses = [await (await client.get("https://canary.example.com/")).json() for _ in range(100)]
    assert 85 <= [response["task"] for response in responses].count(TASK_ADDRESSES[0]) <= 95


async def test_tls_passthrough_coexists_with_terminated_routes(testbed: ProxyTestbed) -> None:
    await testbed.set_services(
        service("s1", WebRoute(host="own.example.com", tls="passthrough", port=PORT + 3)),
        service("s2", WebRoute(host="shop.example.com")),
        service("s3", WebRoute(host="*.example.com", tls="passthrough", port=PORT + 3)),
    )
    client_hellos = asyncio.Queue[bytes]()

    async def capture_client_hello(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        client_hellos.put_nowait(await reader.read(1000))
        writer.close()

    async with await asyncio.start_server(capture_client_hello, "127.0.1.1", PORT + 3):
        for host in ("own.example.com", "any.example.com"):
            await testbed.get(f"https://{host}/")
            assert host.encode() in client_hellos.get_nowait()
            assert (await testbed.get(f"http://{host}/x")).headers["location"] == f"https://{host}/x"
    received = (await testbed.get(SHOP_URL, outside=True)).echoed["headers"]
    assert (received["x-forwarded-for"], received["x-forwarded-proto"]) == (testbed.host.outside_address, "https")
    assert (await testbed.get(SHOP_URL, "--http2")).status == 200


async def test_forward_auth_delegates_access_to_login_service(testbed: ProxyTestbed) -> None:
    await testbed.set_services(
        service("s1", WebRoute(host="shop.example.com", login="https://login.example.com/verify")),
        service("s2", WebRoute(host="login.example.com"), tasks=TASK_ADDRESSES[1:]),
        service("s3", WebRoute(host="away.example.com", login=f"http://{LOOPBACK_ADDRESS}:1/")),
        needs=ProxyInputs(
            settings=WebSettings(trusted=[f"{testbed.host.outside_address}/32"], trusted_headers=["X-Forwarded-Host"])
        ),
    )
    refused = await testbed.get(SHOP_URL, "-H", "Remote-User: root")
    assert (refused.status, refused.headers["location"]) == (
        302,
        "https://login.example.com/?to=https://shop.example.com/",
    )
    proxied = await testbed.get(SHOP_URL, "-H", "X-Forwarded-Host: public.example", outside=True)
    assert proxied.headers["location"] == refused.headers["location"], "the login service receives the routed host"
    allowed = await testbed.get(f"{SHOP_URL}a?b", "-H", "Cookie: session=tom", "-H", "Remote-User: root")
    assert (allowed.echoed["path"], allowed.echoed["headers"]["remote-user"]) == ("/a?b", "tom")
    assert allowed.headers["set-cookie"] == "renewed=yes"
    assert (await testbed.get("https://away.example.com/")).status == 503


async def test_dashboard_domain_reaches_no_route_redirect_or_login_service(testbed: ProxyTestbed) -> None:
    """Admission refuses most of these routes. The proxy does not depend on that."""
    await testbed.set_services(
        service("s1", WebRoute(host="shop.example.com", login="https://login.example.com/verify")),
        service("s2", WebRoute(host="login.example.com"), tasks=TASK_ADDRESSES[1:]),
        service("s3", WebRoute(host="www.example.com", redirect_from=["*.example.com"])),
        needs=ProxyInputs(settings=WebSettings(dashboard_hostname="login.example.com")),
    )
    assert (await testbed.get(SHOP_URL, "-H", "Cookie: session=tom")).status == 421
    assert (await testbed.get("https://www.example.com/", "-H", "Host: login.example.com")).status == 421
    assert (await testbed.get("http://login.example.com/a")).headers["location"] == "https://login.example.com/a"
    assert (await testbed.get("https://login.example.com/")).status == 0, "the testbed closes what it gets from HAProxy"


async def test_raw_haproxy_lines_apply_and_invalid_ones_are_isolated(testbed: ProxyTestbed) -> None:
    good = WebRoute(host="shop.example.com", haproxy_config=["http-request set-header X-Raw yes"])
    bad = WebRoute(host="bad.example.com", haproxy_config=["http-request no-such-thing"])
    worse = WebRoute(host="worse.example.com", haproxy_config=["balance no-such-thing"])
    await testbed.set_services(service("s1", good), service("s2", bad), service("s3", worse))
    assert (await testbed.get(SHOP_URL)).echoed["headers"]["x-raw"] == "yes"
    assert (await testbed.get("https://bad.example.com/")).status == 200
    assert testbed.proxy.loader.raw_config_errors.keys() == {"bad.example.com", "worse.example.com"}
    assert testbed.proxy.loader.raw_config_errors["bad.example.com"].startswith("'http-request' expects")
    assert testbed.proxy.error == ""  # the other routes are unaffected
    process = testbed.proxy.processes.pid
    await testbed.set_services(service("s1", good), service("s2", bad), service("s3", worse, tasks=TASK_ADDRESSES))
    assert testbed.proxy.processes.pid == process
