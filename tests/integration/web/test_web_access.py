"""Tests deny lists, client certificates, CORS, HSTS and rate limits with the real HAProxy."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from common.model import NodeDescription, WebRoute
from common.model.service import SECOND
from common.protocol.wire import WebSettings
from tests.harness.machine import run
from tests.harness.webproxy import LOOPBACK_ADDRESS, ProxyTestbed, client_pinned_to, proxy_testbed, service
from worker.proxy.plan import ProxyInputs

pytestmark = pytest.mark.debian_haproxy

HOST, SHOP_URL = "shop.example.com", "https://shop.example.com/"
TOM = "tom:{SHA}U5lVQVt3jUxILaL251beisJ5kRY="  # the password is "pa ss"
APP_ORIGIN = "https://app.example.com"


@pytest.fixture
async def testbed(tmp_path: Path) -> AsyncIterator[ProxyTestbed]:
    async with proxy_testbed(tmp_path) as harness:
        yield harness


def create_client_identity(directory: Path, name: str) -> tuple[bytes, tuple[str, ...]]:
    """Return a new CA's certificate, and curl's options for a client certificate that it signed."""
    ca, ca_key, certificate, key = (str(directory / f"{name}.{part}") for part in ("ca", "ca-key", "pem", "key"))
    request = ("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
    run(*request, "-subj", f"/CN={name} CA", "-out", ca, "-keyout", ca_key)
    run(*request, "-subj", f"/CN={name}", "-out", certificate, "-keyout", key, "-CA", ca, "-CAkey", ca_key)
    return Path(ca).read_bytes(), ("--cert", certificate, "--key", key)


async def test_deny_list_takes_precedence_over_allow_list(testbed: ProxyTestbed) -> None:
    route = WebRoute(
        host=HOST, allow=["0.0.0.0/0"], deny=[*(f"10.9.{n}.0/24" for n in range(70)), testbed.host.outside_address]
    )
    await testbed.set_services(service("s1", route))
    assert [(await testbed.get(SHOP_URL, outside=outside)).status for outside in (True, False)] == [403, 200]


async def test_client_certificate_must_come_from_the_routes_own_ca(testbed: ProxyTestbed) -> None:
    (ann_ca, ann), (bob_ca, bob) = (create_client_identity(testbed.directory, name) for name in ("ann", "bob"))
    routes = (
        WebRoute(host=HOST),
        WebRoute(host=HOST, path="/admin", client_ca="ann", tls="both"),
        WebRoute(host=HOST, path="/second", client_ca="bob"),
        WebRoute(host="bob.example.com", path="/home", client_ca="bob"),
        WebRoute(host="*.example.com", client_ca="ann"),
        WebRoute(host="broken.example", client_ca="broken"),
    )
    settings = WebSettings(client_cas={"ann": ann_ca, "bob": bob_ca, "broken": ann_ca.replace(b"MII", b"AAA")})
    await testbed.set_services(service("s1", *routes), needs=ProxyInputs(settings=settings))
    admitted = await testbed.get(f"{SHOP_URL}admin", *ann, "-H", "X-Forwarded-Client-Subject: CN=root")
    assert admitted.echoed["headers"]["x-forwarded-client-subject"] == "CN=ann"
    for url, options, status in (
        (SHOP_URL, (), 200),
        (f"{SHOP_URL}admin", (), 403),
        (f"{SHOP_URL}admin", bob, 0),  # the handshake fails
        (f"http://{HOST}/admin", (), 403),
        (f"{SHOP_URL}second", ann, 503),
        ("https://bob.example.com/home", bob, 200),
        ("https://bob.example.com/admin", (*bob, "-H", f"Host: {HOST}"), 421),
        ("https://bob.example.com/", bob, 403),  # matches the wildcard route
        ("https://any.example.com/", ann, 200),
        ("https://broken.example/", ann, 503),
    ):
        assert (await testbed.get(url, *options)).status == status, (url, options)
    assert testbed.proxy.describe(NodeDescription()).route_errors.keys() == {f"{HOST}/second", "broken.example"}


async def test_cors_preflight_bypasses_authentication_only_at_the_proxy(testbed: ProxyTestbed) -> None:
    route = WebRoute(
        host=HOST,
        users=[TOM],
        user_header="X-User",
        hsts=True,
        cors_origins=[APP_ORIGIN],
        cors_credentials=True,
        cors_expose_headers=["ETag", "Link"],
        cors_max_age=600 * SECOND,
    )
    public = WebRoute(
        host="open.example", tls="both", hsts=True, cors_origins=["*"], cors_methods=["GET"], cors_headers=["A"]
    )
    await testbed.set_services(service("s1", route, public))

    async def cors_headers(url: str, origin: str, *options: str) -> tuple[int, dict[str, str]]:
        response = await testbed.get(url, "-H", f"Origin: {origin}", *options)
        prefix = "access-control-"
        return response.status, {
            name.removeprefix(prefix): text for name, text in response.headers.items() if name.startswith(prefix)
        }

    preflight = ("-XOPTIONS", "-HAccess-Control-Request-Method: PUT", "-HAccess-Control-Request-Headers: a, b")
    simple = {"allow-origin": APP_ORIGIN, "allow-credentials": "true", "expose-headers": "ETag, Link"}
    granted = simple | {"allow-methods": "PUT", "allow-headers": "a, b", "max-age": "600"}
    assert await cors_headers(SHOP_URL, APP_ORIGIN, *preflight) == (204, granted)
    assert await cors_headers(SHOP_URL, f"{APP_ORIGIN}.other.example", *preflight) == (204, {})
    assert await cors_headers(SHOP_URL, APP_ORIGIN, "-XOPTIONS") == (401, simple)
    assert await cors_headers(SHOP_URL, APP_ORIGIN, "-u", "tom:pa ss") == (200, simple)
    listed = {"allow-origin": "*", "allow-methods": "GET", "allow-headers": "A"}
    assert await cors_headers("https://open.example/", APP_ORIGIN, *preflight) == (204, listed)

    response = await testbed.get(SHOP_URL, "-u", "tom:pa ss", "-H", "X-User: root")
    assert response.echoed["headers"]["x-user"] == "tom"
    assert (response.headers["vary"], response.headers["strict-transport-security"]) == ("Origin", "max-age=31536000")
    assert "strict-transport-security" not in (await testbed.get("http://open.example/")).headers
    root_then_tom = ("-HAuthorization: Basic cm9vdDp4", "-HAuthorization: Basic dG9tOnBhIHNz")
    assert (await testbed.get(SHOP_URL, *root_then_tom)).status == 401


async def test_rejected_requests_do_not_count_against_the_rate(testbed: ProxyTestbed) -> None:
    await testbed.set_services(service("s1", WebRoute(host=HOST, rate="3/s")))
    served = 0
    async with client_pinned_to(LOOPBACK_ADDRESS) as client, asyncio.timeout(20):
        while served < 5:
            async with client.get(SHOP_URL) as response:
                served += response.status == 200
