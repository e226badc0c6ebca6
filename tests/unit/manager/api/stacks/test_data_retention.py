"""Tests that a service of `shoal up` keeps its data when another client deploys it."""

from typing import Any

import pytest

from common.compose.names import STACK_LABEL
from common.compose.runtime_policy import RETAINING_SWARM_POLICY, SWARM_POLICY, runtime_policy
from common.model import Service, Task
from manager.state.services.update_order import starts_replacement_first
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.deploys import SHOP, deploy, project, service, start_tasks, workers

__all__ = ["workers"]
SECTIONS: dict[str, Any] = {"volumes": {"data": {}}, "networks": {"default": {"attachable": True}}}
START_FIRST = {"update_config": {"order": "start-first"}}


def stored(manager: Api) -> Service:
    (found,) = manager.store.view().find(Service, "name", "shop_db")
    return found


async def up(manager: Api, *mounts: str) -> None:
    await deploy(manager, {"db": service(*mounts, on="w2")}, **SECTIONS)
    await start_tasks(manager)


@pytest.mark.parametrize("mount", ["/srv/db:/data", "/srv/db:/data:ro", "data:/data", "/data"])
async def test_other_clients_keep_data_retention_but_get_swarm_behavior(manager: Api, mount: str) -> None:
    await up(manager, mount)
    await deploy(manager, {"db": {"volumes": [mount]}}, **SECTIONS)
    assert runtime_policy(stored(manager).spec.labels) == RETAINING_SWARM_POLICY

    current = await manager.get("/services/shop_db")
    spec = {**current["Spec"], "Labels": {STACK_LABEL: "shop"}}
    await manager.post("/services/shop_db/update", spec, version=str(current["Version"]["Index"]))
    assert runtime_policy(stored(manager).spec.labels) == RETAINING_SWARM_POLICY


@pytest.mark.parametrize("mount", ["/srv/db:/data", "data:/data"])
async def test_stack_deploy_after_down_returns_to_the_data(manager: Api, mount: str) -> None:
    await up(manager, mount)
    await manager.call("DELETE", SHOP)
    await deploy(manager, {"db": {"volumes": [mount]}}, **SECTIONS)
    await manager.settle()
    assert runtime_policy(stored(manager).spec.labels).retains_data
    if mount.startswith("/"):
        assert [task.node_id for task in manager.store.view().find(Task, "service", stored(manager).id)] == ["w2"]


async def test_service_without_data_becomes_a_plain_swarm_service(manager: Api) -> None:
    await up(manager)
    await deploy(manager, {"db": {}}, **SECTIONS)
    assert runtime_policy(stored(manager).spec.labels) == SWARM_POLICY


async def test_named_volume_keeps_a_single_writer(manager: Api) -> None:
    await up(manager, "data:/data")
    body = project({"db": {"volumes": ["data:/data"], "deploy": START_FIRST}}, **SECTIONS)
    _, message = await manager.expect_error("POST", SHOP, body)
    assert "two tasks would write to volume shop_data" in message


async def test_anonymous_volume_is_handed_over_despite_start_first(manager: Api) -> None:
    await up(manager, "/data")
    (task,) = manager.store.view().all(Task)
    await deploy(manager, {"db": {"volumes": ["/data"], "deploy": START_FIRST}}, **SECTIONS)
    assert not starts_replacement_first(manager.store.view(), stored(manager), task)
