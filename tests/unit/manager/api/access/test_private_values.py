"""Tests which values the manager reports for masking."""

import pytest

from common.protocol.users_api import PRIVATE_VALUES_PATH
from tests.harness.api_requests import STACKS, deploy_request, project
from tests.unit.manager.api.api import Api


async def test_values_of_one_stack_are_read_without_copying_the_store(
    manager: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    for stack in ("shop", "blog"):
        await manager.post(f"{STACKS}/{stack}", deploy_request(project(web={"environment": {"KEY": f"{stack}-key"}})))
    monkeypatch.delattr(type(manager.store), "frozen_view")

    assert await manager.get(PRIVATE_VALUES_PATH, stack="shop") == {"shop": {"environment": ["shop-key"]}}
    assert (await manager.get(PRIVATE_VALUES_PATH)).keys() == {"shop", "blog"}
