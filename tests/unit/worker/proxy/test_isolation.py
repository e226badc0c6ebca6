"""Tests that one route's settings, certificate or error page cannot affect other routes."""

from ipaddress import ip_address
from pathlib import Path

import pytest

from common.limits import MAX_ERROR_PAGE_SIZE
from common.model import Certificate, WebRoute
from common.model.service import SECOND
from common.protocol.wire import Backend, ServiceEndpoint, WebSettings
from tests.harness.certificates import CertificateAuthority
from tests.harness.haproxy import haproxy_config_errors
from worker.proxy import isolation, sites
from worker.proxy.certificates import normalize_pem, select_certificates
from worker.proxy.configuration import render_haproxy_files
from worker.proxy.layout import CONFIG_FILE
from worker.proxy.local_ca import LocalCA, make_placeholder_certificate
from worker.proxy.plan import ProxyConfigPlan
from worker.proxy.sites import ProxySite, ServiceBackendPool


def make_site(name: str, route: WebRoute) -> ProxySite:
    return ProxySite(name, (ServiceBackendPool("s1", route),))


SHOP = make_site("shop", WebRoute(host="shop.example.com"))


@pytest.mark.parametrize("line", ["  no such thing", "  user tom password x"])
def test_rejected_line_is_attributed_to_its_route(line: str) -> None:
    bad = make_site("bad", WebRoute(host="bad.example.com", haproxy_config=["no such thing"], users=["tom:x"]))
    plan = ProxyConfigPlan(sites=(SHOP, bad))
    config = render_haproxy_files(plan, {})[CONFIG_FILE]
    number = config.decode().splitlines().index(line) + 1
    assert isolation.find_rejected_site(plan, config, f"config : parsing [haproxy.cfg:{number}] : unknown") is bad
    assert isolation.find_rejected_site(plan, config, "config : backend 'bad' : no such") is bad
    assert isolation.find_rejected_site(plan, config, "config : parsing [haproxy.cfg:3] : unknown") is None


@pytest.mark.parametrize("can_be_disabled", [True, False])
def test_failure_to_build_a_site_affects_only_its_route(can_be_disabled: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    def make_pool(service_id: str, route: WebRoute) -> ServiceBackendPool:
        if route.path and not (can_be_disabled and route.maintenance):
            raise RuntimeError("unexpected")
        return ServiceBackendPool(service_id, route)

    monkeypatch.setattr(sites, "ServiceBackendPool", make_pool)
    routes = [SHOP.route, WebRoute(host="shop.example.com", path="/admin", users=["tom:x"])]
    built, errors = isolation.build_isolated_sites(
        [ServiceEndpoint(service_id="s1", service_name="shop", network_id="n", web=routes)]
    )
    disabled = WebRoute(host="shop.example.com", path="/admin", maintenance=True)
    assert [site.route for site in built] == [SHOP.route, *[disabled] * can_be_disabled]
    assert [*errors] == ["shop.example.com/admin"]
    assert "RuntimeError" in errors["shop.example.com/admin"]


def test_failure_to_compute_weights_affects_only_its_service() -> None:
    def make_endpoint(name: str, address: str, route: WebRoute) -> ServiceEndpoint:
        backends = [Backend(task_id=name, node_id="node", address=address, web_port=80)]
        return ServiceEndpoint(service_id=name, service_name=name, network_id="n", web=[route], backends=backends)

    shared = WebRoute(host="shared.test", weight=1)
    endpoints = [
        make_endpoint("bad", "invalid", shared),
        make_endpoint("good", "10.0.0.2", shared),
        make_endpoint("other", "10.0.0.3", WebRoute(host="other.test")),
    ]
    weights, errors = isolation.compute_isolated_weights(
        sites.build_proxy_sites(endpoints), endpoints, lambda address: ip_address(address).is_private
    )
    assert weights == {
        ("shared.test", "bad"): {},
        ("shared.test", "good"): {"10.0.0.2:80": 1},
        ("other.test", "other"): {"10.0.0.3:80": 1},
    }
    assert [*errors] == ["shared.test"]
    assert "service bad" in errors["shared.test"]


def test_disabled_route_is_not_blamed_again() -> None:
    plan = ProxyConfigPlan(sites=(isolation.disable_site(SHOP),))
    assert isolation.find_rejected_site(plan, b"", "config : backend 'shop' : no such") is None


@pytest.mark.needs("haproxy")
def test_stored_timeout_beyond_the_maximum_is_clamped(tmp_path: Path) -> None:
    slow = make_site("slow", WebRoute(host="slow.example.com", timeout=720 * 3600 * SECOND))
    assert haproxy_config_errors(ProxyConfigPlan(sites=(slow,)), {}, tmp_path) == ""


@pytest.mark.parametrize(("size", "buffer"), [(MAX_ERROR_PAGE_SIZE, 65536), (MAX_ERROR_PAGE_SIZE + 1, 32768)])
@pytest.mark.needs("haproxy")
def test_oversized_error_page_is_reported_and_does_not_grow_buffers(size: int, buffer: int, tmp_path: Path) -> None:
    site = make_site("sorry", WebRoute(host="sorry.example.com", errors={"503": "p1"}))
    plan = ProxyConfigPlan(sites=(SHOP, site), settings=WebSettings(pages={"p1": b"x" * size}))
    assert f"tune.bufsize {buffer}\n".encode() in render_haproxy_files(plan, {})[CONFIG_FILE]
    assert [*dict(isolation.find_unusable_files(plan))] == ["sorry.example.com"] * (size > MAX_ERROR_PAGE_SIZE)
    assert haproxy_config_errors(plan, {}, tmp_path) == ""


@pytest.mark.parametrize("foreign_name", ["shop.example.com", "*.example.com"])
def test_custom_certificate_serves_only_the_routes_that_reference_it(foreign_name: str, tmp_path: Path) -> None:
    pem = make_placeholder_certificate("own.example.com").decode()
    certificates = {"c1": Certificate(names=["own.example.com", foreign_name], chain=pem)}
    own = make_site("own", WebRoute(host="own.example.com", certificate="c1"))
    selected, errors = select_certificates((SHOP, own), certificates, lambda name: b"", LocalCA(tmp_path))
    assert selected["own.example.com"] == normalize_pem(pem) != selected["shop.example.com"]
    assert errors == {}


@pytest.mark.parametrize("newer", ["shop.example.com", "*.example.com"])
def test_newer_of_an_exact_and_a_wildcard_certificate_is_served(newer: str, tmp_path: Path) -> None:
    ca, certificates = CertificateAuthority(tmp_path / "ca"), {}
    for name in ("shop.example.com", "*.example.com"):
        chain, key = ca.issue("leaf", use="server", host=name, days=(1, 89) if name == newer else (91, -1))
        certificates[name] = Certificate(names=[name], chain=chain.read_text(), key=key.read_text())
    selected, _ = select_certificates((SHOP,), certificates, lambda name: b"", LocalCA(tmp_path))
    assert selected["shop.example.com"].startswith(certificates[newer].chain.encode())


def test_reported_errors_are_bounded() -> None:
    report = isolation.truncate_errors({f"shop{number}.example.com": "x" * 10_000 for number in range(1000)})
    assert 0 < sum(len(route) + len(error) for route, error in report.items()) <= 16 << 10
