"""Tests the generated HAProxy configuration, including that user input cannot inject directives."""

import tempfile
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from common.model import WebRoute
from common.protocol.wire import WebSettings
from tests.harness.haproxy import haproxy_config_errors
from worker.proxy.configuration import config_fingerprint, render_haproxy_files
from worker.proxy.plan import ProxyConfigPlan
from worker.proxy.sites import ProxySite, ServiceBackendPool
from worker.proxy.slots import HAProxyServerSlot

SHOP = ProxySite(
    "shop.example.com",
    (ServiceBackendPool("s1", WebRoute(host="shop.example.com", redirect_from=["www.example.com"])),),
)


def plan(*sites: ProxySite, **overrides: object) -> ProxyConfigPlan:
    defaults = {"servers": {site.name: ["s1.0", "s1.1"] for site in sites}, "http_sockets": 1, "tls_sockets": 1}
    return ProxyConfigPlan(sites=sites, **{**defaults, **overrides})  # type: ignore[arg-type]


def test_generated_files_match_the_expected_output() -> None:
    files = render_haproxy_files(
        plan(SHOP, sources=("10.0.0.3",)), {("shop.example.com", "s1.0"): HAProxyServerSlot("10.0.0.5:80")}
    )
    texts = {name: data.decode() for name, data in files.items()}
    assert texts.pop("haproxy.cfg") == (Path(__file__).with_name("shop.cfg")).read_text()
    assert texts.pop("shoal.lua")
    assert texts.pop("buckets").startswith("0:1 0\n0:2 1\n")
    assert texts == {
        "accounts/list": "",
        "pages/list": "",
        "routes": "www.example.com/ https://shop.example.com\nshop.example.com/ shop.example.com\n",
        "through": "",
        "listers": "",
        "certificates/list": "certificates/shop.example.com.pem shop.example.com\n"
        "certificates/www.example.com.pem www.example.com\n",
        "trusted": "",
        "backends": '{"shop.example.com":"shop.example.com"}',
    }


def test_shape_changes_only_when_haproxy_needs_a_reload() -> None:
    other = ProxySite(
        "spare.0",
        (
            ServiceBackendPool(
                "s1", WebRoute(host="other.example.com", path="/x", redirect_from=["www.other.example.com"])
            ),
        ),
    )
    compressed, sticky = (
        ProxySite("spare.1", (ServiceBackendPool("s1", WebRoute(host="own.example.com", **{setting: True})),))  # type: ignore[arg-type]
        for setting in ("compress", "sticky")
    )
    page = WebSettings(pages={"p1": b"one"})
    assert (
        config_fingerprint(plan())
        == config_fingerprint(plan(SHOP))
        == config_fingerprint(plan(SHOP, other))
        == config_fingerprint(plan(SHOP, servers={}))
    )
    assert config_fingerprint(plan(compressed)) == config_fingerprint(plan(compressed, servers={})), (
        "servers are added at runtime"
    )
    assert config_fingerprint(plan(sticky)) != config_fingerprint(plan(sticky, servers={})), (
        "except with sticky cookies"
    )
    others = [
        plan(SHOP, settings=page),
        plan(SHOP, http_sockets=2),
        plan(SHOP, sources=("10.0.0.3",)),
        plan(compressed),
        plan(sticky),
    ]
    assert len({config_fingerprint(variant) for variant in (plan(), *others)}) == 1 + len(others)


@pytest.mark.needs("haproxy")
def test_access_logging_adds_only_the_log_directives(tmp_path: Path) -> None:
    without_log, with_log = (
        render_haproxy_files(plan(SHOP, access_log=enabled), {})["haproxy.cfg"].decode() for enabled in (False, True)
    )
    added = [line.strip() for line in with_log.splitlines() if line not in without_log.splitlines()]
    assert [line.split()[0] for line in added] == ["http-after-response", "http-request", "log-format"]
    assert "dontlog-normal" in without_log
    assert "dontlog-normal" not in with_log
    assert haproxy_config_errors(plan(SHOP, access_log=True), {}, tmp_path) == ""


_TEXT = st.text(st.characters(exclude_categories=["Cs"]), max_size=30)
_HEADER_NAMES = st.text("!#$%&'*+.^_`|~09AZaz-", min_size=1, max_size=10)
_HEADERS = st.dictionaries(_HEADER_NAMES, _TEXT, max_size=3)
_ROUTES = st.builds(
    WebRoute,
    host=st.sampled_from(["shop.example.com", "*.example.com"]),
    path=_TEXT.map(lambda text: f"/{text}"),
    strip=st.booleans(),
    headers=_HEADERS,
    request_headers=_HEADERS,
    redirect=_TEXT.map(lambda text: f"https://example.com/{text}"),
    login=_TEXT.map(lambda text: f"https://example.com/{text}"),
    basic_auth_secret=st.just("a1"),
    errors=st.just({"503": "p1"}),
    sticky=st.booleans(),
)


@settings(max_examples=15, deadline=None)
@given(st.lists(_ROUTES, min_size=1, max_size=8, unique_by=lambda route: route.host_path), _TEXT, _TEXT)
@pytest.mark.needs("haproxy")
def test_user_input_cannot_inject_directives(addresses: list[WebRoute], account: str, page: str) -> None:
    """HAProxy accepts the configuration, and every line starts with a known keyword."""
    web_settings = WebSettings(
        accounts={"a1": f"{account}:{page}\n".encode()}, pages={"p1": page.encode()}, thumbprint=account
    )
    sites = [ProxySite(f"site{number}", (ServiceBackendPool("s1", route),)) for number, route in enumerate(addresses)]
    proxy_plan = plan(*sites, settings=web_settings)
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        assert haproxy_config_errors(proxy_plan, {}, Path(directory)) == ""
    config = render_haproxy_files(proxy_plan, {})["haproxy.cfg"].decode()
    keywords = {line.split(maxsplit=1)[0] for line in config.split("\n") if line and not line.startswith("#")}
    assert keywords <= _KNOWN_KEYWORDS


_KNOWN_KEYWORDS = {
    *("global", "defaults", "frontend", "backend", "userlist", "user", "mode", "option", "timeout", "retries", "retry-on", "bind"),
    *("expose-experimental-directives", "stats", "chroot", "log", "log-format", "uid", "gid", "maxconn", "tune.bufsize"),
    *("lua-load-per-thread", "filter"),
    *("ssl-default-bind-options", "ssl-default-bind-ciphers", "acl", "http-request", "http-response", "http-after-response"),
    *("http-error", "use_backend", "default_backend", "stick-table", "server", "cookie", "dynamic-cookie-key"),
    *("tcp-request", "tcp-response", "http-reuse", "no", "use-server", "tune.http.maxhdr", ".if", ".endif"),
    *("srvtcpka-idle", "srvtcpka-intvl", "srvtcpka-cnt"),
}  # fmt: skip
