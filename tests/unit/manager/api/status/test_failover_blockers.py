"""Tests that plans and the status list the services that cannot fail over, and that the printed lines fix them."""

from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from cli.show.status_report import HEIGHT, StatusReport
from common.model import Service, Task
from common.project_paths import DATA_PATH, PATH_KIND_LABEL, volume_key
from common.projectfiles.deployed import MOVED_TO_KEY, PATH_KEY
from manager.api.status.status import PATH as STATUS_PATH
from manager.store.base import PutObject
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.deploys import GLOBAL, SHOP, deploy, project, service, start_tasks, workers  # noqa: F401

DB = {"db": service("data:/data")}
VOLUMES = {
    "data": {"x-shoal": {"copies": 1, "failover_after": "40s"}},
    "plain": {"name": "uploads"},
    "scratch": {"x-shoal": {"empty": "allowed"}},
    volume_key("old"): {},
}
IMAGE_VOLUMES = {"db": ["/data"], "cache": ["/data/"]}
START_FIRST = {**service()["deploy"], "update_config": {"order": "start-first", "failure_action": "rollback"}}
MOVED_PATH = {
    "type": "volume",
    "source": volume_key("old"),
    "target": "/data",
    "volume": {"labels": {PATH_KIND_LABEL: DATA_PATH}},
    PATH_KEY: "old",
    MOVED_TO_KEY: "media",
}


def failover_notes(notes: list[str]) -> list[str]:
    return [note for note in notes if "cannot fail over: " in note]


async def plan(manager: Api, cache: Any, volumes: Any = VOLUMES, images: Any = IMAGE_VOLUMES) -> list[str]:
    body = {**project({**DB, "cache": cache}, volumes=volumes), "ImageVolumes": images}
    return failover_notes((await manager.post(SHOP, body, **{"dry-run": "1"}))["Notes"])


def read_fix(note: str) -> Any:
    return yaml.safe_load(note.partition("\n")[2].replace("${COMPOSE_PROJECT_NAME}", "shop"))


def merge(base: Any, override: Any) -> Any:
    if not isinstance(base, dict):
        return override
    return {**base, **{key: merge(base.get(key), value) for key, value in override.items()}}


@pytest.mark.parametrize(
    ("cache", "reason"),
    [
        (service(), "anonymous volume /data "),
        (service("/data"), "anonymous volume /data "),
        (service(scale=2), "anonymous volume /data "),
        (service(deploy=START_FIRST), "anonymous volume /data "),
        (service("plain:/data"), "volume uploads has no replicas"),
        (service("/srv/cache:/data"), "host path /srv/cache"),
    ],
)
async def test_printed_lines_fix_the_service(manager: Api, cache: Any, reason: str) -> None:
    (note,) = await plan(manager, cache)
    assert note.startswith("service cache cannot fail over")
    assert reason in note

    fixed = merge({"services": {**DB, "cache": cache}, "volumes": VOLUMES}, read_fix(note))
    assert await deploy(manager, fixed["services"], volumes=fixed["volumes"], ImageVolumes=IMAGE_VOLUMES) == []
    await start_tasks(manager)
    status = await manager.get(STATUS_PATH, stack="shop")
    assert status["CannotFailOver"] == []
    assert [volume["DesiredReplicas"] for volume in status["Volumes"]] == [1] * (1 + cache.get("scale", 1))


async def test_project_path_is_named_as_in_the_compose_file(manager: Api) -> None:
    (note,) = await plan(manager, service(MOVED_PATH))
    assert read_fix(note) == {"x-shoal": {"paths": {"./media": VOLUMES["data"]["x-shoal"]}}}


@pytest.mark.parametrize(
    "cache",
    [
        service("scratch:/data"),
        service(tmpfs=["/data"]),
        service("/srv/cache:/data:ro"),
        service(deploy=GLOBAL),
        service(deploy={}),
        service(MOVED_PATH, "data:/db"),
    ],
)
async def test_service_that_can_run_elsewhere_is_not_listed(manager: Api, cache: Any) -> None:
    assert await plan(manager, cache) == []


async def test_stack_without_replicas_lists_nothing(manager: Api) -> None:
    assert await plan(manager, service(), {"data": {}}) == []


async def test_constraints_ports_and_shared_volumes_are_listed(manager: Api) -> None:
    cache, db = await plan(manager, service("data:/data", on="w1"))
    assert "only one node meets its constraints" in cache
    assert "shares volume shop_data with service cache" in db

    (cache,) = await plan(manager, service("scratch:/data", ports=["127.0.0.1:6379:6379"]))
    assert "port 6379 is local to its node" in cache


@pytest.mark.parametrize(("mount", "blocks_db"), [("data:/data:ro", False), ("data:/data", True)])
async def test_job_blocks_the_database_only_if_it_writes(manager: Api, mount: str, blocks_db: bool) -> None:
    job = service(mount, "plain:/archive", **{"x-shoal": {"schedule": "0 3 * * *"}})
    expected = ["cache", "db"] if blocks_db else ["cache"]
    assert [note.split()[1] for note in await plan(manager, job)] == expected

    await deploy(manager, {**DB, "cache": job}, volumes=VOLUMES, ImageVolumes=IMAGE_VOLUMES)
    status = await manager.get(STATUS_PATH, stack="shop")
    assert len(status["CannotFailOver"]) == len(expected)


async def test_status_lists_an_empty_image_volume_without_reporting_a_problem(manager: Api) -> None:
    request = {"services": {**DB, "cache": service()}, "volumes": VOLUMES, "ImageVolumes": IMAGE_VOLUMES}
    (note,) = failover_notes(await deploy(manager, **request))
    assert failover_notes(await deploy(manager, **request)) == []
    await start_tasks(manager)
    before = await manager.get(STATUS_PATH, stack="shop")

    (cache,) = manager.store.view().find(Service, "name", "shop_cache")
    (task,) = manager.store.view().find(Task, "service", cache.id)
    await manager.store.commit([PutObject(replace(task, status=replace(task.status, volume_paths=("/data",))))])
    status = await manager.get(STATUS_PATH, stack="shop")
    assert (status["Level"], status["Problems"]) == (before["Level"], before["Problems"])
    assert StatusReport(status, {}, trunc=False).lines()[-4:] == note.splitlines()[1:]
    assert await plan(manager, service(command=["changed"]), images={}) == [note]

    status["Services"] *= 20
    status["Problems"] = []
    assert StatusReport(status, {}).lines()[-4:] == note.splitlines()[1:]

    status["Problems"] = [{"Level": "error", "Text": "node w1 is down", "Remedy": ""}]
    crowded = StatusReport(status, {}).lines()
    assert len(crowded) <= HEIGHT
    assert crowded[-1] == "Cannot fail over (add --no-trunc for the fixes): cache"
