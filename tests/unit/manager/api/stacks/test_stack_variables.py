"""Tests how stored variables are protected."""

import asyncio
import time

import msgspec
from msgspec.structs import replace

from common.auth.caller import Caller
from common.model import StackVariables
from manager.store.base import PutObject
from tests.harness.api_requests import ALICE, BOB, forwarded_headers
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
