"""Tests that a deploy user's names reach other stacks only if an admin deploys files that declare them."""

from typing import Any

import pytest

from tests.harness.api_requests import STACKS, deploy_request, project
from tests.unit.manager.api.api import Api

SHOP = f"{STACKS}/shop"
CHECKOUT = {"Origin": {"Directory": "/shop", "Files": ["compose.yaml"]}}


@pytest.fixture(autouse=True)
async def shared_network(manager: Api) -> None:
    await manager.post("/networks/create", {"Name": "open", "Driver": "overlay", "Labels": {"shoal.shared": ""}})


def request(*aliases: str, key: str = "db", **settings: Any) -> dict[str, Any]:
    service = {"networks": {"open": {"aliases": aliases}}, **settings}
    return deploy_request(project(**{key: service}) | {"networks": {"open": {"external": True}}})


async def read_attachment(manager: Api) -> dict[str, Any]:
    (attachment,) = (await manager.get("/services/shop_db"))["Spec"]["TaskTemplate"]["Networks"]
    return attachment


@pytest.mark.parametrize("first", ["admin", "user"])
async def test_admins_rollback_restores_the_scopes_of_removed_names(
    manager: Api, alice: dict[str, str], first: str
) -> None:
    await manager.post(SHOP, request("queue", hostname="postgres"), alice if first == "user" else None)
    await manager.post(SHOP, request("queue", hostname="postgres", command=["new"]), alice)
    await manager.post(SHOP, request(), alice)

    await manager.post(f"{SHOP}/rollback", None, to="2")
    attachment = await read_attachment(manager)
    assert ("queue" in attachment.get("Aliases", ())) == (first == "admin")
    assert (attachment.get("HostnameScope") == "stack") == (first == "user")


async def test_admins_edit_publishes_only_the_names_that_it_adds(manager: Api, alice: dict[str, str]) -> None:
    await manager.post(SHOP, request("queue", hostname="postgres") | CHECKOUT, alice)

    await manager.post(SHOP, request("queue", "added", hostname="postgres", command=["new"]) | {"IsEdit": True})
    attachment = await read_attachment(manager)
    assert (attachment["Aliases"], attachment["HostnameScope"]) == (["added"], "stack")
    assert sorted(attachment["StackAliases"]) == ["db", "queue"]


@pytest.mark.parametrize("settings", [{"container_name": "shop_EU_main"}, {"key": "EU_main"}])
async def test_name_of_another_stack_is_refused_in_any_case(
    manager: Api, alice: dict[str, str], settings: dict[str, str]
) -> None:
    await manager.post(f"{STACKS}/shop_eu", request("shop_eu_main"))

    _, message = await manager.expect_error("POST", SHOP, request(**settings), alice)
    assert "shop_EU_main, which starts with another stack's name" in message
