"""The names in `also` are validated and normalized like the hostname of the route itself."""

from typing import Any

import pytest

from common.compose.names import AS_PROJECT, NAMESPACE
from common.model import EndpointSpec, PortConfig, Service, ServiceSpec, WebAddress
from common.webaddresses import addresses
from common.wire import ServiceEndpoint
from tests.unit.manager_api.api import Api
from tests.unit.manager_api.test_services import spec
from worker.web.authority import provisional
from worker.web.plan import names
from worker.web.sites import sites

NOT_HOSTNAMES = ["other.example/x.own.internal", "a.example:80", "https://a.example", "a.example/\nb", "a_b.example"]
# Earlier releases stored these names as typed.
STORED = WebAddress(host="shop.example", also=["Bücher.example.", *NOT_HOSTNAMES])


@pytest.mark.parametrize(
    "fields",
    [
        {"Web": [{"Host": "shop.example", "Also": ["Bücher.example."]}]},
        {"Labels": {"shoal.web": "shop.example", "shoal.web.also": "Bücher.example."}},
    ],
)
async def test_also_is_normalized(manager: Api, fields: dict[str, Any]) -> None:
    await manager.post("/services/create", spec(**fields))
    (service,) = manager.store.view().all(Service)
    assert {tuple(route.also) for route in (*service.spec.web, *addresses(service.spec))} == {
        ("xn--bcher-kva.example",)
    }


@pytest.mark.parametrize("name", NOT_HOSTNAMES)
async def test_also_rejects_anything_but_a_hostname(manager: Api, name: str) -> None:
    routes = [{"Host": "shop.example", "Also": [name]}]
    status, message = await manager.refused("POST", "/services/create", spec(Web=routes))
    assert status == 400
    assert f"{name!r} in also is not a hostname" in message


def test_manager_normalizes_a_stored_spec() -> None:
    assert addresses(ServiceSpec(web=[STORED])) == (WebAddress(host="shop.example", also=["xn--bcher-kva.example"]),)


def test_local_route_of_a_non_ascii_stack_is_normalized() -> None:
    ports = EndpointSpec(ports=[PortConfig(target_port=80)])
    stored = ServiceSpec(name="web", labels={NAMESPACE: "bücher", AS_PROJECT: ""}, endpoint_spec=ports)
    assert [route.host for route in addresses(stored)] == ["web.xn--bcher-kva.localhost"]


def test_worker_normalizes_routes_from_an_older_manager() -> None:
    routes = [STORED, WebAddress(host="web.my stäck.localhost")]
    hostnames = names(sites([ServiceEndpoint(service_id="s1", service_name="web", network_id="n", web=routes)]))
    assert all(provisional(hostname) for hostname in hostnames)
    assert [*hostnames] == ["shop.example", "xn--bcher-kva.example"]
