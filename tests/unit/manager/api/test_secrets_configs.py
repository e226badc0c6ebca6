"""Tests the lists of secrets and configs."""

import json

from common.compose.names import STACK_LABEL
from tests.harness.api_requests import deploy_stack, shop_request
from tests.unit.manager.api.api import Api


async def test_replaced_secret_is_not_listed_for_docker_stack_rm(manager: Api) -> None:
    for password in (b"one", b"two"):
        await deploy_stack(manager, shop_request(password))

    of_stack = await manager.get("/secrets", filters=json.dumps({"label": [f"{STACK_LABEL}=shop"]}))
    assert [secret["Spec"]["Name"] for secret in of_stack] == ["shop_key"]
    assert len(await manager.get("/secrets")) == 2
