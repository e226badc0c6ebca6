"""Tests who can change the strict setting of a stack, and how it is stored."""

import time

import msgspec
import pytest

from common.auth.caller import Caller
from common.model import StackSpec, StackVariables
from manager.store.base import PutObject
from tests.harness.api_requests import ALICE, BOB, forwarded_headers
from tests.unit.manager.api.api import Api

PATH = "/shoal/v1/cluster/stacks/shop/strict"
OFF = f"{PATH}?enabled=false"


async def test_only_users_who_deploy_the_stack_change_the_setting(manager: Api) -> None:
    for user, expected in ((ALICE, [204, 200]), (BOB, [403, 403]), (Caller("vera", "view"), [403, 200])):
        responses = [await manager.call(method, PATH, None, forwarded_headers(user)) for method in ("POST", "GET")]
        assert [status for status, _ in responses] == expected


async def test_each_change_is_audited_and_on_leaves_no_record(manager: Api) -> None:
    for path in (OFF, PATH):
        await manager.call("POST", path, None, forwarded_headers(ALICE))
    assert not manager.store.view().count(StackVariables)

    period = {"since": "1", "until": str(time.time())}
    async with manager.client.get("/shoal/v1/cluster/audit", params=period) as response:
        audit = [msgspec.json.decode(line) async for line in response.content]
    assert sorted(entry["Objects"][0]["Fields"] for entry in audit) == [["strict: off"], ["strict: on"]]


@pytest.mark.parametrize("was_strict", [False, True])
async def test_stack_is_strict_whatever_an_earlier_release_stored(manager: Api, was_strict: bool) -> None:
    record = StackVariables(id="record", spec=StackSpec(name="shop"), is_strict=was_strict)
    await manager.store.commit([PutObject(record)])
    assert await manager.get(PATH) == {"Strict": True}

    await manager.call("POST", OFF)
    assert await manager.get(PATH) == {"Strict": False}
    assert [each.is_strict for each in manager.store.view().all(StackVariables)] == [False]


async def test_accepted_paths_outlast_the_last_variable(manager: Api) -> None:
    record = StackVariables(id="record", spec=StackSpec(name="shop"), checked_paths={"../keys": True})
    await manager.store.commit([PutObject(record)])
    for update in ({"Set": {"KEY": "1"}}, {"Unset": ["KEY"]}):
        status, _ = await manager.call("POST", "/shoal/v1/cluster/stacks/shop/variables", update)
        assert status == 204
    [stored] = manager.store.view().all(StackVariables)
    assert (stored.variables, stored.checked_paths) == ([], record.checked_paths)
