"""Tests which new volumes include the images' VOLUMEs below their mounts."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Node, Service, VolumePlacement
from common.model.slot_pin import AnonymousVolume
from common.model.volume_copy import VolumeCopy
from manager.store.base import PutObject
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.deploys import deploy, service, start_tasks, workers  # noqa: F401

REPLICATED = {"x-shoal": {"copies": 1}}


async def describe_node(manager: Api, id: str, **fields: Any) -> None:
    node = manager.store.view().get(Node, id)
    assert node is not None
    await manager.store.commit([PutObject(replace(node, description=replace(node.description, **fields)))])


async def deploy_and_read_decision(manager: Api, volume: dict[str, Any]) -> bool:
    await deploy(manager, {"db": service("rows:/pg", on="w1")}, volumes={"rows": volume})
    await start_tasks(manager)
    await start_tasks(manager)
    (placement,) = manager.store.view().find(VolumePlacement, "name", "shop_rows")
    return placement.includes_inner_volumes


@pytest.mark.parametrize(("first", "second"), [(REPLICATED, {}), ({}, REPLICATED)])
async def test_first_deploy_decides(manager: Api, first: dict[str, Any], second: dict[str, Any]) -> None:
    assert await deploy_and_read_decision(manager, first) == bool(first)
    assert await deploy_and_read_decision(manager, second) == bool(first)


@pytest.mark.parametrize(
    ("copy", "volume", "expected"),
    [
        (VolumeCopy(), REPLICATED, False),
        (VolumeCopy(empty=True), REPLICATED, True),
        (VolumeCopy(includes_inner_volumes=True), {}, True),
    ],
)
async def test_existing_data_decides(manager: Api, copy: VolumeCopy, volume: dict[str, Any], expected: bool) -> None:
    await describe_node(manager, "w1", volumes=["shop_rows"], volume_copies={"shop_rows": [copy]})
    assert await deploy_and_read_decision(manager, volume) == expected


async def test_older_node_prevents_it(manager: Api) -> None:
    (node,) = manager.store.view().find(Node, "hostname", "w2")
    await describe_node(manager, "w2", engine=replace(node.description.engine, engine_version="28.0.0+shoal.0.8.0"))
    assert not await deploy_and_read_decision(manager, REPLICATED)


async def test_service_keeps_its_anonymous_volume_below_a_new_mount(manager: Api) -> None:
    await deploy(manager, {"db": service(on="w1")})
    await start_tasks(manager)
    (db,) = manager.store.view().all(Service)
    await describe_node(manager, "w1", anonymous_volumes=[AnonymousVolume(db.id, "shop_db", 1, 1, "/pg/data", True)])
    assert not await deploy_and_read_decision(manager, REPLICATED)
