"""Tests that no request puts two servers of a data store on one data directory."""

from typing import Any

import pytest

from common.compose.names import COMPOSE_MODE_LABEL
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.deploys import SHOP, deploy, project, service, workers  # noqa: F401

VOLUMES = {"data": {}, "backups": {}, "slots": {"name": "db-{{.Task.Slot}}"}}
REFUSAL = "several servers of a data store would corrupt"
AUTOSCALED = {"labels": {COMPOSE_MODE_LABEL: "true"}, "autoscale": {"min": 1, "max": 3, "cpu": 50}}


def database(*mounts: str, **settings: Any) -> dict[str, Any]:
    return {"db": service(*(mounts or ["data:/data"]), **{"image": "postgres:17", "scale": 2, **settings})}


async def scale(manager: Api, count: int, *, is_refused: bool = False) -> None:
    current = await manager.get("/services/shop_db")
    spec = {**current["Spec"], "Mode": {"Replicated": {"Replicas": count}}}
    version = str(current["Version"]["Index"])
    if is_refused:
        _, message = await manager.expect_error("POST", "/services/shop_db/update", spec, version=version)
        assert REFUSAL in message
    else:
        await manager.post("/services/shop_db/update", spec, version=version)


@pytest.mark.parametrize(
    "services",
    [
        database(),
        database(image="pgvector/pgvector:pg17"),
        database(image="mcr.microsoft.com/mssql/server:2022"),
        database(command=["sh", "-c", "prepare && exec docker-entrypoint.sh postgres -c fsync=on"]),
        database(image="minio/minio", command=["server", "/data"]),
        database("/srv/db:/var/lib/postgresql/data"),
        database(scale=None, deploy=AUTOSCALED),
        database(deploy={}),
    ],
)
async def test_deploy_of_several_servers_is_refused(manager: Api, services: dict[str, Any]) -> None:
    _, message = await manager.expect_error("POST", SHOP, project(services, volumes=VOLUMES))
    assert REFUSAL in message


@pytest.mark.parametrize(
    "services",
    [
        database(image="app"),
        database(command=["pg_dump", "-U", "postgres"]),
        database("data:/data:ro"),
        database("/data"),
        database("/srv/redis.conf:/usr/local/etc/redis/redis.conf", image="redis", deploy={}),
        database("slots:/data", "backups:/backups"),
        database(deploy={"placement": {"max_replicas_per_node": 1}}),
    ],
)
async def test_tools_applications_and_separate_files_can_be_scaled(manager: Api, services: dict[str, Any]) -> None:
    await deploy(manager, services, volumes=VOLUMES)
    await scale(manager, 3)
    assert (await manager.get("/services/shop_db"))["Spec"]["Mode"]["Replicated"]["Replicas"] == 3


async def test_direct_scaling_is_refused(manager: Api) -> None:
    await deploy(manager, database(scale=1), volumes=VOLUMES)
    await scale(manager, 0)
    await scale(manager, 1)
    await scale(manager, 2, is_refused=True)

    spec = (await manager.get("/services/shop_db"))["Spec"]
    created = {"Name": "other", "TaskTemplate": spec["TaskTemplate"], "Mode": {"Replicated": {"Replicas": 2}}}
    _, message = await manager.expect_error("POST", "/services/create", created)
    assert REFUSAL in message


async def test_deployed_count_keeps_deploying_and_rolling_back(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr("manager.validation.data_store_scale.is_data_server", lambda _: False)
        await deploy(manager, database(), volumes=VOLUMES)

    await deploy(manager, database(image="postgres:18"), volumes=VOLUMES)
    await scale(manager, 3, is_refused=True)
    await deploy(manager, database(scale=1), volumes=VOLUMES)
    await manager.post(f"{SHOP}/rollback", None, to="1")
    assert (await manager.get("/services/shop_db"))["Spec"]["Mode"]["Replicated"]["Replicas"] == 2


async def test_refusal_of_a_host_path_suggests_a_read_only_mount(manager: Api) -> None:
    services = database("/srv/redis.conf:/redis.conf", image="redis", deploy={})
    _, message = await manager.expect_error("POST", SHOP, project(services))
    assert "`:ro`" in message
    await deploy(manager, database("/srv/redis.conf:/redis.conf:ro", image="redis", deploy={}))


async def test_deployed_count_returns_from_zero(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr("manager.validation.data_store_scale.is_data_server", lambda _: False)
        await deploy(manager, database(scale=3), volumes=VOLUMES)

    await scale(manager, 0)
    await deploy(manager, database(image="postgres:18", scale=0), volumes=VOLUMES)
    await scale(manager, 4, is_refused=True)
    await scale(manager, 3)

    for count in (1, 0):
        await scale(manager, count)
    await scale(manager, 3, is_refused=True)
