"""Tests stopping and starting services through the API."""

from msgspec.structs import replace

from common.model import Node, NodeDescription, Service, Task
from common.model.node import EngineDescription
from manager.state.slots import should_task_run
from manager.store.base import PutObject
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.test_services import create_and_settle, current_service_version, make_service_spec

PATH = "/shoal/v1/cluster/services/web"


async def desired_and_stopped(manager: Api) -> tuple[int, bool]:
    """Return the desired task count of the only service, and whether it is stopped."""
    [service] = await manager.get("/services", status="1")
    return service["ServiceStatus"]["DesiredTasks"], service.get("Stopped", False)


async def test_a_stopped_service_keeps_its_specification(manager: Api) -> None:
    id = await create_and_settle(manager, Mode={"Replicated": {"Replicas": 3}})
    assert await manager.call("POST", f"{PATH}/stop") == (204, None)
    await manager.settle()
    assert await desired_and_stopped(manager) == (0, True)
    assert not any(map(should_task_run, manager.store.view().find(Task, "service", id)))
    assert (await manager.get("/services/web"))["Spec"]["Mode"] == {"Replicated": {"Replicas": 3}}
    assert await manager.call("POST", f"{PATH}/start") == (204, None)
    await manager.settle()
    assert await desired_and_stopped(manager) == (3, False)
    assert sum(map(should_task_run, manager.store.view().find(Task, "service", id))) == 3


async def test_update_starts_a_stopped_service(manager: Api) -> None:
    id = await create_and_settle(manager)
    assert await manager.call("POST", f"{PATH}/stop") == (204, None)
    await manager.post(
        f"/services/{id}/update",
        make_service_spec(Labels={"a": "b"}),
        version=await current_service_version(manager, id),
    )
    assert await desired_and_stopped(manager) == (1, False)


async def test_stop_is_rejected_while_a_manager_is_outdated(manager: Api) -> None:
    await create_and_settle(manager)
    [node] = manager.store.view().all(Node)
    old = NodeDescription(hostname="old", engine=EngineDescription(engine_version="1"))
    await manager.store.commit([PutObject(replace(node, description=old))])
    expected = "manager old runs an older release that does not support stopped services: upgrade it first"
    assert await manager.expect_error("POST", f"{PATH}/stop") == (409, expected)
    assert not next(iter(manager.store.view().all(Service))).stopped
