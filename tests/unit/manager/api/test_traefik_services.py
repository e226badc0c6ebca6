"""Tests the Traefik labels that concern several services: shared middlewares, priorities and closed paths."""

from typing import Any

import pytest

from common.auth.redaction import without_secrets
from common.compose.names import STACK_LABEL
from common.model import Service
from common.web.service_routes import explicit_web_routes
from manager.api.web import PATH
from tests.unit.manager.api.deploys import deploy
from tests.unit.manager.api.test_admission import add_deploy_user, update
from tests.unit.manager.api.test_web import Api, create, make_service_spec, set_label_source, traefik_labels

HOST, USERS = "www.shop.internal", "traefik.http.middlewares.auth.basicauth.users"
PROTECTED = traefik_labels(HOST, routers__r__middlewares="auth@docker")


@pytest.fixture(autouse=True)
async def enable_labels(manager: Api) -> None:
    await set_label_source(manager, "traefik")


async def admitted_users(manager: Api, name: str = "shop_web") -> list[str] | str:
    await manager.settle()
    (service,) = manager.store.view().find(Service, "name", name)
    (route,) = explicit_web_routes(service.spec)
    return "closed" if route.maintenance else route.users


async def test_deploy_resolves_middleware_of_a_later_service(manager: Api) -> None:
    for user in ("ann:first", "ann:second"):
        services = {"web": {"image": "x", "labels": PROTECTED}, "zone": {"image": "x", "labels": {USERS: user}}}
        assert await deploy(manager, services) == []
        assert await admitted_users(manager) == [user]
    assert "second" not in str(without_secrets(await manager.get("/services/shop_web")))


async def test_route_follows_the_definition(manager: Api) -> None:
    await create(manager, "shop_web", Labels={STACK_LABEL: "shop", **PROTECTED})
    assert await admitted_users(manager) == "closed"
    id = await create(manager, "edge", Labels={USERS: "ann:x"})
    assert await admitted_users(manager) == ["ann:x"]
    await update(manager, id, make_service_spec("edge", Labels={USERS: "bob:x"}))
    assert await admitted_users(manager) == ["bob:x"]
    await create(manager, "rival", Labels={USERS: "eve:x"})
    assert await admitted_users(manager) == "closed"
    await create(manager, "shop_auth", Labels={STACK_LABEL: "shop", USERS: "own:x"})
    assert await admitted_users(manager) == ["own:x"]
    for name in ("shop_auth", "rival", "edge"):
        await manager.call("DELETE", f"/services/{name}")
    assert await admitted_users(manager) == "closed"


@pytest.mark.parametrize(("source", "target"), [("shop", "blog"), ("blog", "shop")])
async def test_stack_with_deploy_users_shares_no_middleware(manager: Api, source: str, target: str) -> None:
    await create(manager, f"{source}_auth", Labels={STACK_LABEL: source, USERS: "ann:x"})
    await create(manager, f"{target}_web", Labels={STACK_LABEL: target, **PROTECTED})
    assert await admitted_users(manager, f"{target}_web") == ["ann:x"]
    await add_deploy_user(manager, "alice")
    assert await admitted_users(manager, f"{target}_web") == "closed"


def path_router(rule: str = "") -> dict[str, Any]:
    return traefik_labels(HOST, routers__r__rule=f"Host(`{HOST}`) && PathPrefix(`/api`){rule}")


@pytest.mark.parametrize("order", [("api", "sorry"), ("sorry", "api")])
async def test_priority_over_another_services_longer_path_is_reported(manager: Api, order: tuple[str, str]) -> None:
    labels = {"api": path_router(), "sorry": traefik_labels(HOST, routers__r__priority="1000")}
    await create(manager, order[0], Labels=labels[order[0]])
    created = await manager.post("/services/create", make_service_spec(order[1], Labels=labels[order[1]]))
    (warning,) = created["Warnings"]
    assert warning.startswith(f"service api receives the requests for {HOST}/api, although the router of {HOST} in")


async def test_closed_path_is_shared_only_with_other_closed_paths(manager: Api) -> None:
    await create(manager, "read", Labels=path_router(" && Method(`GET`)"))
    await create(manager, "write", Labels=path_router(" && Method(`POST`)"))
    _, text = await manager.expect_error("POST", "/services/create", make_service_spec("open", Labels=path_router()))
    assert "an unsupported Traefik router closes it" in text
    assert "closed because its Traefik labels" in str(await manager.get(PATH))
