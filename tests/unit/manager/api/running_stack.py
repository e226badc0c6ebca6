"""Deploys a stack with one service, and reports its tasks as running."""

from typing import Any

from msgspec.structs import replace

from common.model import (
    Service,
    Task,
    TaskState,
    TaskStatus,
)
from manager.store.base import PutObject
from tests.harness.api_requests import STACKS, deploy_request, project
from tests.unit.manager.api.api import NODE, Api

ROUTE = {"x-shoal": {"web": "shop.internal:80"}}


async def deploy(manager: Api, stack: str = "shop", **service: Any) -> None:
    await manager.post(f"{STACKS}/{stack}", deploy_request(project(web=service)))
    await manager.settle()
    await report_tasks(manager)


async def report_tasks(manager: Api, **fields: Any) -> None:
    for task in manager.store.view().all(Task):
        status = replace(TaskStatus(state=TaskState.RUNNING, timestamp=task.created_at), **fields)
        await manager.store.commit([PutObject(replace(task, node_id=NODE, status=status))])


def only_service(manager: Api) -> Service:
    (service,) = manager.store.view().all(Service)
    return service
