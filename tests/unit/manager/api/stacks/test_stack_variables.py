"""Tests how stored variables are protected."""

import asyncio
import time

import msgspec
from msgspec.structs import replace

from common.auth.caller import Caller
from common.model import StackVariables
from manager.store.base import PutObject
from tests.harness.api_requests import ALICE, BOB, STACKS, deploy_request, forwarded_headers, project
from tests.unit.manager.api.api import Api

PATH = "/shoal/v1/cluster/stacks/shop/variables"


async def test_values_are_encrypted_and_audited_by_name(manager: Api) -> None:
    for update in ({"Set": {"A": "hunter2", "B": "1"}}, {"Set": {"A": "hunter3", "B": "1"}}, {"Unset": ["B"]}):
        await manager.call("POST", PATH, update, forwarded_headers(ALICE))
    (record,) = manager.store.view().all(StackVariables)
    async with manager.client.get(
        "/shoal/v1/cluster/audit", params={"since": "1", "until": str(time.time())}
    ) as response:
        audit = [msgspec.json.decode(line) async for line in response.content]
    assert b"hunter" not in msgspec.msgpack.encode([record, audit])
    assert sorted(entry["Objects"][0]["Fields"] for entry in audit) == [["A"], ["A", "B"], ["B"]]


async def test_only_users_who_deploy_the_stack_read_or_change_values(manager: Api) -> None:
    requests = [("POST", PATH, {"Set": {"A": "1"}}), ("GET", f"{PATH}/values", None), ("GET", PATH, None)]
    for user, expected in ((ALICE, [204, 200, 200]), (BOB, [403] * 3), (Caller("vera", "view"), [403, 403, 200])):
        assert [(await manager.call(*request, forwarded_headers(user)))[0] for request in requests] == expected


async def test_expressions_are_encrypted_and_expanded_for_every_reader(manager: Api) -> None:
    expressions = {"URL": {"Text": "hunter:$KEY", "References": {"KEY": "KEY"}}}
    await manager.call("POST", PATH, {"Set": {"KEY": "1", "URL": ""}, "File": ".env", "Expressions": expressions})
    await manager.call("POST", PATH, {"Set": {"KEY": "2"}})
    assert await manager.get(f"{PATH}/values") == {"KEY": "2", "URL": "hunter:2"}
    assert b"hunter" not in msgspec.msgpack.encode([*manager.store.view().all(StackVariables)])


async def test_variables_without_a_scope_or_a_revision_stand_in_for_env_files(manager: Api) -> None:
    await manager.call("POST", PATH, {"Set": {"KEY": "1"}})
    assert (await manager.get(f"{PATH}/values?files=1"))["SharedWith"] is None
    (record,) = manager.store.view().all(StackVariables)
    await manager.store.commit([PutObject(replace(record, scope=None))])
    assert (await manager.get(f"{PATH}/values?files=1"))["SharedWith"] == []


async def test_concurrent_updates_are_all_kept(manager: Api) -> None:
    await asyncio.gather(*(manager.call("POST", PATH, {"Set": {name: "1"}}) for name in "ABC"))
    assert [*await manager.get(f"{PATH}/values")] == ["A", "B", "C"]
    await manager.call("POST", PATH, {"Unset": [*"ABC"]})
    assert not manager.store.view().count(StackVariables)


async def test_only_one_of_two_concurrent_creations_succeeds(manager: Api) -> None:
    creations = (manager.call("POST", f"{PATH}?create=1", {"Set": {"KEY": value}}) for value in "12")
    statuses = [status for status, _ in await asyncio.gather(*creations)]
    assert sorted(statuses) == [204, 409]
    assert await manager.get(f"{PATH}/values") == {"KEY": "12"[statuses.index(204)]}


async def test_creation_does_not_replace_a_variable_of_an_env_file(manager: Api) -> None:
    await manager.call("POST", PATH, {"Set": {"KEY": "1"}, "File": "app.env"})
    for name in ("KEY", "app.env:KEY"):
        assert (await manager.expect_error("POST", f"{PATH}?create=1", {"Set": {name: "2"}}))[0] == 409


async def test_variables_of_a_removed_stack_are_listed_for_its_users(manager: Api) -> None:
    undeployed = "/shoal/v1/cluster/undeployed-variables"
    await manager.call("POST", PATH, {"Set": {"KEY": "1"}})
    await manager.post(f"{STACKS}/shop", deploy_request(project(web={})))
    assert await manager.get(undeployed) == []

    await manager.call("DELETE", f"{STACKS}/shop")
    assert await manager.call("GET", undeployed, None, forwarded_headers(ALICE)) == (
        200,
        [{"Stack": "shop", "Count": 1}],
    )
    assert await manager.call("GET", undeployed, None, forwarded_headers(BOB)) == (200, [])


async def test_removal_of_undeployed_variables_fails_once_the_stack_is_deployed(manager: Api) -> None:
    removal = ("POST", f"{PATH}?undeployed=1", {"Unset": ["KEY"]})
    await manager.call("POST", PATH, {"Set": {"KEY": "1"}})
    await manager.post(f"{STACKS}/shop", deploy_request(project(web={})))
    status, _ = await manager.expect_error(*removal)
    assert status == 409
    assert await manager.get(f"{PATH}/values") == {"KEY": "1"}

    await manager.call("DELETE", f"{STACKS}/shop")
    await manager.call(*removal)
    assert await manager.get(PATH) == []
