"""Tests service dependencies through the API."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.api.parse import convert_json_object
from common.model import Node, NodeStatus, Service, ServiceSpec
from manager.state.services.health import describe_service_wait
from manager.store.base import PutObject
from tests.unit.manager.api.api import Api

Json = dict[str, Any]
DOCKER = {"User-Agent": "Docker-Client/28.2.2 (linux)"}


def dependent_spec(name: str, *dependencies: str, **fields: Any) -> Json:
    template = {"ContainerSpec": {"Image": "busybox"}}
    labels = {"com.docker.stack.namespace": "shop"}
    return {
        "Name": f"shop_{name}",
        "Labels": labels,
        "TaskTemplate": template,
        "DependsOn": [{"Service": service, **fields} for service in dependencies],
    }


async def test_task_reports_awaited_dependency_and_internal_fields_are_hidden(manager: Api) -> None:
    (node,) = manager.store.view().all(Node)
    await manager.store.commit([PutObject(replace(node, status=NodeStatus(state="ready")))])
    await manager.post("/services/create", dependent_spec("web", "db", Condition="healthy"))
    await manager.post("/services/create", dependent_spec("db"))
    await manager.settle()
    [task] = await manager.get("/tasks", filters='{"service":["shop_web"]}')
    assert (task["DesiredState"], task["Status"]["Err"]) == ("ready", "waiting for db to be healthy")
    service = await manager.get("/services/shop_web")
    assert service["Spec"]["DependsOn"] == [{"Service": "db", "Condition": "healthy"}]
    assert not {"Cleared", "Followed"} & service.keys()


async def test_update_status_reports_awaited_dependency(manager: Api) -> None:
    await manager.post("/services/create", dependent_spec("web"))
    await manager.settle()
    version = str((await manager.get("/services/shop_web"))["Version"]["Index"])
    changed = dependent_spec("web", "db") | {"TaskTemplate": {"ContainerSpec": {"Image": "busybox:2"}}}
    await manager.post("/services/shop_web/update", changed, headers={"User-Agent": "shoal"}, version=version)
    await manager.settle()
    status = (await manager.get("/services/shop_web"))["UpdateStatus"]
    assert (status["State"], status["Message"]) == ("updating", "waiting for db, which does not exist: create it")


async def test_docker_client_update_preserves_dependencies(manager: Api) -> None:
    await manager.post("/services/create", dependent_spec("web", "db"))
    version = str((await manager.get("/services/shop_web"))["Version"]["Index"])
    await manager.post("/services/shop_web/update", dependent_spec("web"), headers=DOCKER, version=version)
    assert (await manager.get("/services/shop_web"))["Spec"]["DependsOn"] == [{"Service": "db"}]


async def test_dependency_cycle_is_reported(manager: Api) -> None:
    for name, dependencies in (("web", "api"), ("api", "db"), ("db", "web")):
        await manager.post("/services/create", dependent_spec(name, dependencies))
    service = next(iter(manager.store.view().find(Service, "name", "shop_db")))
    assert describe_service_wait(manager.store.view(), service) == (
        "dependency cycle: the service depends on shop_web, which depends on shop_api, which depends on shop_db; "
        "remove one of these from depends_on"
    )


@pytest.mark.parametrize(
    ("dependencies", "expected"),
    [
        (
            [{"Service": "db", "Condition": "ready"}],
            "invalid condition 'ready' for dependency db: use started, healthy, completed",
        ),
        ([{"Service": "db"}, {"Service": "db"}], "DependsOn lists db 2 times"),
        ([{}], "DependsOn entries require a service name"),
    ],
)
async def test_invalid_dependencies_are_rejected(manager: Api, dependencies: list[Json], expected: str) -> None:
    status, message = await manager.expect_error(
        "POST", "/services/create", dependent_spec("web") | {"DependsOn": dependencies}
    )
    assert (status, expected in message) == (400, True), message


async def test_wait_reason_is_bounded_for_long_dependency_chains(manager: Api) -> None:
    rows = [(f"s{number}", f"s{number - 1}") for number in range(1, 600)] + [
        ("b", "c"),
        ("c", "b"),
        ("a", "b"),
        ("s0", "x"),
    ]
    services = [
        Service(
            id=name,
            unblocked_generation=(-1, -1),
            spec=convert_json_object(dependent_spec(name, dependencies), ServiceSpec),
        )
        for name, dependencies in rows
    ]
    await manager.store.commit([PutObject(service) for service in services])
    view = manager.store.view()
    reasons = {service.id: describe_service_wait(view, service) for service in services}
    assert (
        reasons["s2"]
        == "waiting for s1 to start: waiting for s0 to start: waiting for x, which does not exist: create it"
    )
    assert reasons["s599"] == "waiting for s598 to start"
    assert reasons["a"] == (
        "waiting for b to start: dependency cycle: the service depends on shop_c, which depends on shop_b; remove "
        "one of these from depends_on"
    )
