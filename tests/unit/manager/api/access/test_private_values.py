"""Tests which values the manager reports for masking."""

import pytest

from common.auth.caller import DEPLOY, Caller, set_caller
from common.auth.value_redaction import StackValues
from common.protocol.users_api import PRIVATE_VALUES_PATH
from manager.api.access.private_values import PrivateValues
from tests.harness.api_requests import STACKS, deploy_request, project
from tests.unit.manager.api.api import Api


async def test_values_of_one_stack_are_read_without_copying_the_store(
    manager: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    for stack in ("shop", "blog"):
        await manager.post(f"{STACKS}/{stack}", deploy_request(project(web={"environment": {"KEY": f"{stack}-key"}})))
    monkeypatch.delattr(type(manager.store), "frozen_view")

    expected = {"environment": ["shop-key"], "names": ["busybox:latest", "shop", "shop_web"]}
    assert await manager.get(PRIVATE_VALUES_PATH, stack="shop") == {"shop": expected}
    assert (await manager.get(PRIVATE_VALUES_PATH)).keys() == {"shop", "blog"}


async def test_deploy_user_has_no_values_of_other_stacks_masked(manager: Api) -> None:
    """A mask in the output of their own task would confirm a guess."""
    for stack in ("shop", "blog"):
        await manager.call("POST", f"/shoal/v1/cluster/stacks/{stack}/variables", {"Set": {"KEY": f"{stack}-key"}})
    values = PrivateValues(manager.store, manager.vault)
    assert {*await values.read([""])} == {"shop", "blog"}

    set_caller(Caller("dora", DEPLOY, ("shop",)))
    assert await values.read(["", "blog"]) == {"shop": StackValues(stored=["shop-key"])}
