from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL, STACK_LABEL
from common.compose.project import translate_project
from common.model import EndpointSpec, PortConfig, ServiceSpec, WebRoute
from common.notation.web import parse_route_labels, parse_web_flag
from common.web.service_routes import all_web_routes, needs_acme_certificate
from examples.lab.host import REPO

SHOP = {"Host": "shop.example.com"}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("shop.example.com", SHOP),
        ("Shop.Example.COM.", SHOP),
        ("https://shop.example.com/", SHOP),
        ("api.localhost:8080", {"Host": "api.localhost", "Port": 8080}),
        ("http://shop.example.com:8000/api/", {**SHOP, "Port": 8000, "Path": "/api", "TLS": "off"}),
        ("*.example.com", {"Host": "*.example.com"}),
        ("bücher.example", {"Host": "xn--bcher-kva.example"}),
        ("shop.example.com/a=b", {**SHOP, "Path": "/a=b"}),
        (
            "address=shop.example.com/api,port=80,strip,max-body=10m,timeout=30s,allow=10.0.0.0/8,allow=::1/128",
            {
                **SHOP,
                "Path": "/api",
                "Port": 80,
                "Strip": True,
                "MaxBody": 10 << 20,
                "Timeout": 30 * 10**9,
                "Allow": ["10.0.0.0/8", "::1/128"],
            },
        ),
        (
            'address=shop.example.com,"headers=X-Frame-Options: DENY",headers=Server:',
            {**SHOP, "Headers": {"X-Frame-Options": "DENY", "Server": ""}},
        ),
    ],
)
def test_route_notation_is_parsed(text: str, expected: dict[str, Any]) -> None:
    assert parse_web_flag(text) == expected


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", r"expected HOST\[:PORT\]"),
        ("shop example.com", r"expected HOST\[:PORT\]"),
        ("shop.example.com:http", r"expected HOST\[:PORT\]"),
        ("shop..example.com", "is not a valid hostname"),
        (f"{'a' * 64}.example.com", "is not a valid hostname"),
        ("shop_.*.com", "is not a valid hostname"),
        ("port=80", "address is required"),
        ("address=shop.example.com,colour=red", "invalid field 'colour'"),
        ("address=shop.example.com,strip=maybe", "true or false"),
        ("shop.example.com/my files", "cannot contain a space"),
        ("address=shop.example.com,headers=DENY", "expected NAME:VALUE"),
    ],
)
def test_invalid_route_is_rejected_with_reason(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        parse_web_flag(text)


def test_routes_from_labels_share_settings() -> None:
    labels = {
        "shoal.web": "shop.example.com, example.com/shop",
        "shoal.web.port": "8000",
        "shoal.web.headers.X-Frame-Options": "DENY",
        "shoal.website": "is another label",
    }
    common = {"Port": 8000, "Headers": {"X-Frame-Options": "DENY"}}
    assert parse_route_labels(labels) == [{**SHOP, **common}, {"Host": "example.com", "Path": "/shop", **common}]
    with pytest.raises(ValueError, match=r"unknown label shoal\.web\.colour: supported labels are shoal\.web\.port"):
        parse_route_labels({"shoal.web": "a.example", "shoal.web.colour": "red"})


def spec_with_ports(*ports: int, **labels: str) -> ServiceSpec:
    return ServiceSpec(
        name="shop_my_web",
        labels={STACK_LABEL: "shop", **labels},
        endpoint_spec=EndpointSpec(ports=[PortConfig(target_port=port) for port in ports]),
    )


def test_project_service_with_one_http_port_gets_localhost_route() -> None:
    compose_labels = {COMPOSE_MODE_LABEL: ""}
    assert all_web_routes(spec_with_ports(8000, **compose_labels)) == (
        WebRoute(host="my-web.shop.localhost", port=8000),
    )
    assert all_web_routes(spec_with_ports(8000)) == ()
    assert all_web_routes(spec_with_ports(5432, **compose_labels)) == ()  # PostgreSQL does not serve HTTP
    assert all_web_routes(spec_with_ports(80, 81, **compose_labels)) == ()


def test_explicit_route_replaces_the_automatic_localhost_route() -> None:
    explicit = WebRoute(host="my-web.shop.localhost", port=9000)
    spec = replace(spec_with_ports(8000, **{COMPOSE_MODE_LABEL: ""}), web=[explicit])
    assert all_web_routes(spec) == (explicit,)


def test_acme_is_skipped_for_local_names_custom_certificates_and_plain_http() -> None:
    needs_acme = {
        host: needs_acme_certificate(WebRoute(host=host))
        for host in ("shop.example.com", "web.shop.localhost", "shop.internal")
    }
    assert needs_acme == {"shop.example.com": True, "web.shop.localhost": False, "shop.internal": False}
    assert not needs_acme_certificate(WebRoute(host="shop.example.com", certificate="mine"))
    assert not needs_acme_certificate(WebRoute(host="shop.example.com", tls="off"))


def test_hello_example_has_a_route() -> None:
    project = yaml.safe_load((REPO / "examples/hello/compose.yaml").read_text())
    project["services"]["web"]["image"] = "hello"
    (web,) = translate_project("hello", project).services.values()
    assert web["Web"] == [{"Host": "hello.localhost"}]
