"""Deploys small compose projects through the manager's API. A test file that imports `workers` gets two more nodes."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import Node, NodeDescription, Task, TaskState
from common.model.node import NodeStatus
from manager.api.stacks.stacks import PATH as STACKS_PATH
from manager.store.base import PutObject
from tests.unit.manager.api.api import Api

GLOBAL = {"mode": "global", "labels": {COMPOSE_MODE_LABEL: "true"}}
SHOP = f"{STACKS_PATH}/shop"


async def deploy(manager: Api, services: dict[str, Any], stack: str = "shop", **extra: Any) -> list[str]:
    """Deploy services, and return the plan's notes. Lowercase keywords are compose sections, and the others request fields."""
    sections = {key: value for key, value in extra.items() if key.islower()}
    fields = {key: value for key, value in extra.items() if not key.islower()}
    project = {"services": {key: {"image": "busybox", **service} for key, service in services.items()}, **sections}
    notes: list[str] = (await manager.post(f"{STACKS_PATH}/{stack}", {"Project": project, **fields}))["Notes"]
    return notes


@pytest.fixture(autouse=True)
async def workers(manager: Api) -> None:
    for name in ("w1", "w2"):
        description = NodeDescription(hostname=name)
        await manager.store.commit(
            [PutObject(Node(id=name, description=description, status=NodeStatus(state="ready")))]
        )


def service(*volumes: str, on: str = "", **extra: Any) -> dict[str, Any]:
    placement = {"constraints": [f"node.hostname=={on}"]} if on else {}
    return {"volumes": volumes, "deploy": {"labels": {COMPOSE_MODE_LABEL: "true"}, "placement": placement}, **extra}


def project(services: dict[str, Any], **sections: Any) -> dict[str, Any]:
    return {"Project": {"services": {key: {"image": "busybox", **spec} for key, spec in services.items()}, **sections}}


async def start_tasks(manager: Api) -> None:
    await manager.settle()
    view = manager.store.view()
    for task in view.find(Task, "state", TaskState.ASSIGNED):
        status = replace(task.status, state=TaskState.RUNNING, up_since=view.now)
        await manager.store.commit([PutObject(replace(task, status=status))])
    await manager.settle()
