"""The names in `also` are validated and normalized like the hostname of the route itself."""

from typing import Any

import pytest

from common.compose.names import COMPOSE_MODE_LABEL, STACK_LABEL
from common.model import EndpointSpec, PortConfig, Service, ServiceSpec, WebRoute
from common.notation.web import normalize_hostname
from common.protocol.wire import ServiceEndpoint
from common.web.service_routes import all_web_routes
from tests.harness.api_requests import make_service_spec
from tests.unit.manager.api.api import Api
from worker.proxy.local_ca import make_placeholder_certificate
from worker.proxy.plan import tls_hostnames
from worker.proxy.sites import build_proxy_sites

NOT_HOSTNAMES = ["other.example/x.own.internal", "a.example:80", "https://a.example", "a.example/\nb", "a_b.example"]
# Earlier releases stored these names as typed.
STORED = WebRoute(host="shop.example", redirect_from=["Bücher.example.", *NOT_HOSTNAMES])


@pytest.mark.parametrize(
    "fields",
    [
        {"Web": [{"Host": "shop.example", "Also": ["Bücher.example."]}]},
        {"Labels": {"shoal.web": "shop.example", "shoal.web.also": "Bücher.example."}},
    ],
)
async def test_also_is_normalized(manager: Api, fields: dict[str, Any]) -> None:
    await manager.post("/services/create", make_service_spec(**fields))
    (service,) = manager.store.view().all(Service)
    assert {tuple(route.redirect_from) for route in (*service.spec.web, *all_web_routes(service.spec))} == {
        ("xn--bcher-kva.example",)
    }


@pytest.mark.parametrize("name", NOT_HOSTNAMES)
async def test_also_rejects_anything_but_a_hostname(manager: Api, name: str) -> None:
    routes = [{"Host": "shop.example", "Also": [name]}]
    status, message = await manager.expect_error("POST", "/services/create", make_service_spec(Web=routes))
    assert status == 400
    assert f"{name!r} in redirect_from is not a hostname" in message


def test_manager_normalizes_a_stored_spec() -> None:
    assert all_web_routes(ServiceSpec(web=[STORED])) == (
        WebRoute(host="shop.example", redirect_from=["xn--bcher-kva.example"]),
    )


def test_local_route_of_a_non_ascii_stack_is_normalized() -> None:
    ports = EndpointSpec(ports=[PortConfig(target_port=80)])
    stored = ServiceSpec(name="web", labels={STACK_LABEL: "bücher", COMPOSE_MODE_LABEL: ""}, endpoint_spec=ports)
    assert [route.host for route in all_web_routes(stored)] == ["web.xn--bcher-kva.localhost"]


def test_worker_normalizes_routes_from_an_older_manager() -> None:
    routes = [STORED, WebRoute(host="web.my stäck.localhost")]
    hostnames = tls_hostnames(
        build_proxy_sites([ServiceEndpoint(service_id="s1", service_name="web", network_id="n", web=routes)])
    )
    assert all(make_placeholder_certificate(hostname) for hostname in hostnames)
    assert [*hostnames] == ["shop.example", "xn--bcher-kva.example"]


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        ("Straße.example", "xn--strae-oqa.example"),
        ("STRAẞE.example", "xn--strae-oqa.example"),
        ("βόλος.example", "xn--nxasmm1c.example"),
        ("ΒΌΛΟΣ.example", "xn--nxasmq6b.example"),
        ("*.Bücher\u3002EXAMPLE", "*.xn--bcher-kva.example"),
    ],
)
def test_hostname_is_encoded_as_browsers_request_it(typed: str, expected: str) -> None:
    assert normalize_hostname(typed) == expected
