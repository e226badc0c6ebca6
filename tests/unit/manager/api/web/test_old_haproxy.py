"""Tests that a deploy fails if a node's HAProxy would disable one of its routes."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Node
from manager.store.base import PutObject
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.deploys import SHOP, deploy, project, service, workers  # noqa: F401

SETTINGS = [{"max_body": "1m"}, {"forward_auth": "https://login.example.com/verify"}]


def site(setting: dict[str, str], image: str = "busybox") -> dict[str, Any]:
    route = {"address": "shop.example.com", "port": 80, **setting}
    return {"web": service(image=image, **{"x-shoal": {"web": [route]}})}


async def report_haproxy(manager: Api, version: tuple[int, ...], state: str = "ready") -> None:
    node = manager.store.view().get(Node, "w2")
    assert node is not None
    description = replace(node.description, haproxy_version=version)
    status = replace(node.status, state=state)
    await manager.store.commit([PutObject(replace(node, description=description, status=status))])


@pytest.mark.parametrize("setting", SETTINGS)
async def test_setting_that_would_disable_a_route_is_rejected(manager: Api, setting: dict[str, str]) -> None:
    await report_haproxy(manager, (2, 4))
    await deploy(manager, site({}))

    _, message = await manager.expect_error("POST", SHOP, project(site(setting)))
    (name,) = setting
    assert f"route shop.example.com: {name} requires HAProxy 2.6 or later, but node w2 has 2.4" in message


@pytest.mark.parametrize(("version", "state"), [((2, 6), "ready"), ((), "ready"), ((2, 4), "down")])
async def test_deployed_setting_stays_accepted_once_an_old_haproxy_appears(
    manager: Api, version: tuple[int, ...], state: str
) -> None:
    await report_haproxy(manager, version, state)
    await deploy(manager, site(SETTINGS[0]))

    await report_haproxy(manager, (2, 4))
    response = await manager.post(SHOP, project(site(SETTINGS[0], image="busybox:2")))
    assert response["Changed"]
