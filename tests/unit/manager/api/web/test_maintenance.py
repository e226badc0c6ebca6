"""Tests maintenance from the API to the sites that a proxy builds."""

from typing import Any

import pytest

from common.model import Network, Service, WebRoute
from manager.dispatcher.endpoints import build_service_endpoint, endpoint_id
from tests.unit.manager.api.api import Api
from worker.proxy.sites import build_proxy_sites

CLUSTER = "/shoal/v1/cluster"
STACK = f"{CLUSTER}/stacks/shop"
SWITCH = f"{CLUSTER}/services/shop_web/maintenance"
SHOP = "shop.internal"
BLOG = "blog.internal"


def site(*hosts: str, **options: object) -> dict[str, Any]:
    return {"image": "app:1", "x-shoal": {"web": [{"address": f"{host}:80", **options} for host in hosts]}}


async def deploy(manager: Api, **services: dict[str, Any]) -> dict[str, Any]:
    return await manager.post(STACK, {"Project": {"services": services}})


async def switch(manager: Api, enabled: bool) -> None:
    status, response = await manager.call("POST", SWITCH, enabled=str(enabled))
    assert status < 300, response


async def served_routes(manager: Api) -> list[WebRoute]:
    await manager.settle()
    view = manager.store.view()
    ingress = next(network for network in view.all(Network) if network.spec.ingress)
    endpoints = (build_service_endpoint(view, endpoint_id(each.id, ingress.id)) for each in view.all(Service))
    return [each.route for each in build_proxy_sites(filter(None, endpoints))]


async def closed_hosts(manager: Api) -> set[str]:
    return {route.host for route in await served_routes(manager) if route.maintenance}


async def test_maintenance_closes_only_the_named_service_and_changes_no_spec(manager: Api) -> None:
    await deploy(manager, web=site(SHOP), blog=site(BLOG))
    await manager.settle()
    tasks = await manager.get("/tasks")
    stack = await manager.get(STACK)

    await switch(manager, True)
    assert await closed_hosts(manager) == {SHOP}
    assert [each["Settings"].get("Maintenance") for each in await manager.get(f"{CLUSTER}/web")] == [None, True]
    assert await manager.get("/tasks") == tasks
    assert await manager.get(STACK) == stack

    await switch(manager, False)
    assert not await closed_hosts(manager)


@pytest.mark.parametrize(
    "services",
    [{"web": site(SHOP) | {"image": "app:2"}}, {"app": site(SHOP)}, {"web": site(), "nginx": site(SHOP)}],
    ids=["update", "rename", "moved route"],
)
async def test_maintenance_survives_a_deploy_and_its_rollback(manager: Api, services: dict[str, Any]) -> None:
    await deploy(manager, web=site(SHOP))
    await switch(manager, True)

    plan = await deploy(manager, **services)
    assert "shoal service maintenance off" in str(plan["Notes"])
    assert await closed_hosts(manager) == {SHOP}

    await manager.post(f"{STACK}/rollback", None, to="1")
    assert await closed_hosts(manager) == {SHOP}


async def test_maintenance_survives_an_update_that_was_prepared_before_it(manager: Api) -> None:
    await deploy(manager, web=site(SHOP))
    service = await manager.get("/services/shop_web")
    await switch(manager, True)

    service["Spec"]["TaskTemplate"]["ForceUpdate"] = 1
    await manager.post("/services/shop_web/update", service["Spec"], version=str(service["Version"]["Index"]))
    assert await closed_hosts(manager) == {SHOP}


@pytest.mark.parametrize("name", ["web", "blog"])
async def test_deploy_that_would_close_another_site_is_refused(manager: Api, name: str) -> None:
    await deploy(manager, web=site(SHOP), blog=site(BLOG))
    await switch(manager, True)
    _, message = await manager.expect_error("POST", STACK, {"Project": {"services": {name: site(SHOP, BLOG)}}})
    assert f"{BLOG} would be closed" in message


async def test_route_option_is_independent_and_status_shows_both(manager: Api) -> None:
    await deploy(manager, web=site(SHOP, maintenance=True))
    for enabled in (True, False):
        await switch(manager, enabled)
        (service,) = (await manager.get(f"{CLUSTER}/status"))["Services"]
        assert service["Maintenance"] is enabled
        assert service["MaintenanceRoutes"] == [SHOP]
        assert await closed_hosts(manager) == {SHOP}


async def test_service_with_the_lower_weight_closes_a_shared_address(manager: Api) -> None:
    await deploy(manager, web=site(SHOP, weight=1), other=site(SHOP, weight=9))
    await switch(manager, True)
    assert await closed_hosts(manager) == {SHOP}


async def test_passthrough_route_rejects_all_clients(manager: Api) -> None:
    await deploy(manager, web=site(SHOP, tls="passthrough"))
    await switch(manager, True)
    assert [route.deny for route in await served_routes(manager)] == [["0.0.0.0/0", "::/0"]]


async def test_service_without_a_route_is_refused(manager: Api) -> None:
    await deploy(manager, web={"image": "app:1"})
    status, message = await manager.expect_error("POST", SWITCH)
    assert status == 409
    assert "declares no route" in message
