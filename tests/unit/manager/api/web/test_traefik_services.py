"""Tests the Traefik labels that concern several services: shared middlewares, priorities and closed paths."""

from typing import Any

import pytest

from common.auth.redaction import without_secrets
from common.compose.names import STACK_LABEL
from common.model import Service, User
from common.web.service_routes import explicit_web_routes
from manager.api.web.web import PATH
from manager.store.base import DeleteObject
from tests.harness.api_requests import STACKS
from tests.unit.manager.api.access.test_admission import add_deploy_user, update
from tests.unit.manager.api.deploys import deploy, start_tasks
from tests.unit.manager.api.web.test_web import Api, create, make_service_spec, set_label_source, traefik_labels

Headers = dict[str, str] | None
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
    for name in ("rival", "edge", "shop_auth"):
        await manager.call("DELETE", f"/services/{name}")
    assert await admitted_users(manager) == "closed"


async def test_route_follows_a_definition_that_moves_to_another_stack(manager: Api) -> None:
    await define(manager, "edge", "ann:x")
    await protect(manager, "shop")
    await manager.call("DELETE", "/services/edge_auth")
    assert await admitted_users(manager) == ["ann:x"]
    await define(manager, "common", "bob:x")
    assert await admitted_users(manager) == ["bob:x"]


async def deploy_labels(manager: Api, stack: str, headers: Headers, **labels: dict[str, str]) -> None:
    services = {key: {"image": "x", "deploy": {"labels": each}} for key, each in labels.items()}
    await manager.post(f"{STACKS}/{stack}", {"Project": {"services": services}}, headers)
    await manager.settle()


async def define(manager: Api, stack: str, user: str, headers: Headers = None) -> None:
    await deploy_labels(manager, stack, headers, auth={USERS: user})


async def protect(manager: Api, stack: str, headers: Headers = None, **labels: str) -> None:
    await deploy_labels(manager, stack, headers, web=PROTECTED | labels)


async def remove_alice(manager: Api) -> None:
    (user,) = manager.store.view().all(User)
    await manager.store.commit([DeleteObject(user)])


@pytest.mark.parametrize(("source", "target"), [("shop", "blog"), ("blog", "shop")])
async def test_route_follows_admins_while_users_come_and_go(manager: Api, source: str, target: str) -> None:
    await define(manager, source, "ann:x")
    await protect(manager, target)
    await add_deploy_user(manager, "alice")
    assert await admitted_users(manager, f"{target}_web") == ["ann:x"]
    await define(manager, source, "bob:x")
    assert await admitted_users(manager, f"{target}_web") == ["bob:x"]
    await remove_alice(manager)
    assert await admitted_users(manager, f"{target}_web") == ["bob:x"]


@pytest.mark.parametrize(("source", "target"), [("shop", "blog"), ("blog", "shop")])
async def test_stack_with_deploy_users_starts_to_share_no_middleware(manager: Api, source: str, target: str) -> None:
    await add_deploy_user(manager, "alice")
    await define(manager, source, "ann:x")
    await protect(manager, target)
    assert await admitted_users(manager, f"{target}_web") == "closed"


async def test_removing_a_user_adds_no_conflicting_definition(manager: Api) -> None:
    await add_deploy_user(manager, "alice")
    await define(manager, "shop", "own:x")
    await define(manager, "edge", "ann:x")
    await protect(manager, "blog")
    await remove_alice(manager)
    assert await admitted_users(manager, "blog_web") == ["ann:x"]


async def test_deploy_user_cannot_change_a_middleware_for_another_stack(manager: Api, alice: Headers) -> None:
    await define(manager, "shop", "ann:x")
    await protect(manager, "blog")
    await define(manager, "rival", "other:x")
    await add_deploy_user(manager, "alice")

    await define(manager, "shop", "alice:x", alice)
    assert await admitted_users(manager, "blog_web") == ["ann:x"]
    service = await manager.get("/services/shop_auth")
    labels = service["Spec"]["Labels"] | {"note": "an admin's unrelated change"}
    await update(manager, service["ID"], service["Spec"] | {"Labels": labels})
    assert (await manager.get("/services/shop_auth"))["Spec"]["Labels"] == labels
    assert await admitted_users(manager, "blog_web") == ["ann:x"]
    await remove_alice(manager)
    await define(manager, "rival", "other:y")
    assert await admitted_users(manager, "blog_web") == ["ann:x"]


async def test_admin_shares_a_deploy_users_change_by_deploying_it(manager: Api, alice: Headers) -> None:
    await define(manager, "shop", "revoked:x")
    await protect(manager, "blog")
    await add_deploy_user(manager, "alice")
    request = {"Project": {"services": {"auth": {"image": "x", "deploy": {"labels": {USERS: "rotated:x"}}}}}}

    for _ in range(2):
        assert "until an admin runs `shoal up`" in str(await manager.post(f"{STACKS}/shop", request, alice))
        await manager.settle()
        assert await admitted_users(manager, "blog_web") == ["revoked:x"]

    assert "until an admin" not in str(await manager.post(f"{STACKS}/shop", request))
    await manager.settle()
    assert await admitted_users(manager, "blog_web") == ["rotated:x"]


async def test_deploy_user_cannot_remove_a_middleware_for_another_stack(manager: Api, alice: Headers) -> None:
    await define(manager, "shop", "ann:x")
    await protect(manager, "blog")
    await define(manager, "rival", "other:x")
    await add_deploy_user(manager, "alice")
    await deploy_labels(manager, "shop", alice, auth={})
    assert await admitted_users(manager, "blog_web") == ["ann:x"]

    for user in ("ann:x", "bob:x"):  # an admin moves the definition, and then changes it
        await define(manager, "rival", user)
    assert await admitted_users(manager, "blog_web") == ["bob:x"]


async def test_rollback_does_not_share_a_deploy_users_definition(manager: Api, alice: Headers) -> None:
    await define(manager, "shop", "ann:x")
    await protect(manager, "blog")
    await add_deploy_user(manager, "alice")
    await define(manager, "shop", "alice:x", alice)
    await start_tasks(manager)
    await define(manager, "shop", "bob:x")

    (service,) = manager.store.view().find(Service, "name", "shop_auth")
    await update(manager, service.id, {}, rollback="previous")
    assert (await manager.get("/services/shop_auth"))["Spec"]["Labels"][USERS] == "alice:x"
    assert await admitted_users(manager, "blog_web") == ["bob:x"]


async def test_deploy_user_keeps_a_shared_middleware_without_reading_it(manager: Api, alice: Headers) -> None:
    chain = {
        "traefik.http.middlewares.auth.chain.middlewares": "login,key",
        "traefik.http.middlewares.login.basicauth.users": "ann:private-hash",
        "traefik.http.middlewares.key.headers.customrequestheaders.X-Key": "private-key",
    }
    await deploy_labels(manager, "edge", None, auth=chain)
    await protect(manager, "shop")
    await add_deploy_user(manager, "alice")
    await protect(manager, "shop", alice, version="2")
    assert await admitted_users(manager) == ["ann:private-hash"]

    for path in ("/services", "/services/shop_web", PATH, f"{STACKS}/shop"):
        status, body = await manager.call("GET", path, headers=alice)
        assert status == 200
        assert "private" not in str(body)
    assert "private-key" in str(await manager.get(PATH))


async def test_deploy_user_gets_no_other_middleware_of_the_same_stack(manager: Api, alice: Headers) -> None:
    await deploy_labels(manager, "edge", None, auth={USERS: "ann:x", USERS.replace(".auth.", ".staff."): "bob:x"})
    await protect(manager, "shop")
    await add_deploy_user(manager, "alice")
    await deploy_labels(manager, "shop", alice, web=traefik_labels(HOST, routers__r__middlewares="staff"))
    assert await admitted_users(manager) == "closed"
    await protect(manager, "shop", alice)
    assert await admitted_users(manager) == ["ann:x"]


async def test_stack_with_deploy_users_follows_a_longer_chain(manager: Api) -> None:
    chain = "traefik.http.middlewares.auth.chain.middlewares"
    members = {"traefik.http.middlewares.zip.compress": "true", USERS.replace(".auth.", ".login."): "ann:x"}
    await deploy_labels(manager, "edge", None, auth={chain: "zip", **members})
    await protect(manager, "shop")
    await add_deploy_user(manager, "alice")
    await deploy_labels(manager, "edge", None, auth={chain: "zip,login", **members})
    assert await admitted_users(manager) == ["ann:x"]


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
