"""Tests that a deploy reports a lasting condition once, and that a plan always does."""

from typing import Any

import pytest

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import Node, NodeDescription
from common.model.node import NodeStatus
from manager.api.stacks.stacks import PATH as STACKS_PATH
from manager.store.base import PutObject
from tests.unit.manager.api.api import Api

SHOP = f"{STACKS_PATH}/shop"
SHARED = "service db: 2 tasks write to volume shop_data concurrently"
PLAIN_VOLUME: dict[str, Any] = {"data": {}}


def database(replicas: int) -> dict[str, Any]:
    settings = {"replicas": replicas, "labels": {COMPOSE_MODE_LABEL: "true"}}
    return {"db": {"image": "busybox", "volumes": ["data:/data"], "deploy": settings}}


async def deploy(manager: Api, services: dict[str, Any], volumes: dict[str, Any], **fields: Any) -> list[str]:
    plan = await manager.post(SHOP, {"Project": {"services": services, "volumes": volumes}, **fields})
    notes: list[str] = plan["Notes"]
    return notes


async def plan_notes(manager: Api, services: dict[str, Any], volumes: dict[str, Any]) -> list[str]:
    plan = await manager.post(SHOP, {"Project": {"services": services, "volumes": volumes}}, **{"dry-run": "1"})
    notes: list[str] = plan["Notes"]
    return notes


async def test_shared_volume_is_reported_by_the_first_deploy_and_every_plan(manager: Api) -> None:
    (note,) = await plan_notes(manager, database(2), PLAIN_VOLUME)
    assert note.startswith(SHARED)

    assert await deploy(manager, database(2), volumes=PLAIN_VOLUME) == [note]
    assert await deploy(manager, database(2), volumes=PLAIN_VOLUME) == []
    assert await deploy(manager, {**database(2), "web": {"image": "busybox"}}, volumes=PLAIN_VOLUME) == []
    assert await plan_notes(manager, database(2), PLAIN_VOLUME) == [note]


async def test_shared_volume_is_reported_each_time_that_it_becomes_shared(manager: Api) -> None:
    for _ in range(2):
        assert await deploy(manager, database(1), volumes=PLAIN_VOLUME) == []
        (note,) = await deploy(manager, database(2), volumes=PLAIN_VOLUME)
        assert note.startswith(SHARED)


async def test_partial_deploy_keeps_the_record_of_other_services(manager: Api) -> None:
    services = {**database(2), "web": {"image": "busybox", "deploy": {"labels": {COMPOSE_MODE_LABEL: "true"}}}}
    assert len(await deploy(manager, services, volumes=PLAIN_VOLUME)) == 1
    assert await deploy(manager, services, volumes=PLAIN_VOLUME, Only=["web"]) == []
    assert await deploy(manager, services, volumes=PLAIN_VOLUME) == []


@pytest.mark.parametrize(("copies", "expected"), [(1, "the only manager"), (2, "the cluster has only 2 nodes")])
async def test_two_servers_are_reported_once_after_the_second_joins(manager: Api, copies: int, expected: str) -> None:
    volumes = {"data": {"x-shoal": {"copies": copies}}}
    for _ in range(2):  # other notes repeat
        (note,) = await deploy(manager, database(1), volumes=volumes)
        assert "the cluster has only 1 node" in note

    description = NodeDescription(hostname="w1")
    await manager.store.commit([PutObject(Node(id="w1", description=description, status=NodeStatus(state="ready")))])
    (note,) = await deploy(manager, database(1), volumes=volumes)
    assert expected in note
    assert await deploy(manager, database(1), volumes=volumes) == []
    assert await plan_notes(manager, database(1), volumes) == [note]
