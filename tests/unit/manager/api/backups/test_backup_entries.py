"""Tests that the volume list names the compose entry that takes a backup schedule, and only if a deploy accepts it."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Node
from common.project_paths import DATA_PATH, PATH_KIND_LABEL, volume_key
from common.projectfiles.deployed import MOVED_TO_KEY, PATH_KEY
from manager.api.volumes.volumes import PATH
from manager.store.base import PutObject
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.deploys import GLOBAL, SHOP, project, service, workers  # noqa: F401


async def deploy_and_find_entry(manager: Api, db: Any, volumes: Any, name: str) -> Any:
    await manager.post(SHOP, project({"db": db}, volumes=volumes))
    node = next(iter(manager.store.view().all(Node)))
    description = replace(node.description, volumes=[name])
    await manager.store.commit([PutObject(replace(node, description=description))])

    assert all("BackupEntry" not in volume for volume in await manager.get(PATH))
    return next(volume["BackupEntry"] for volume in await manager.get(PATH, entries="1") if volume["Name"] == name)


@pytest.mark.parametrize(
    ("settings", "name"),
    [({}, "shop_data"), ({"name": "uploads"}, "uploads"), ({"name": "data-{{.Task.Slot}}"}, "data-1")],
)
async def test_named_volume_has_its_compose_key(manager: Api, settings: Any, name: str) -> None:
    db = service("data:/data")
    entry = await deploy_and_find_entry(manager, db, {"data": settings}, name)
    assert entry == {"Stack": "shop", "Keys": ["volumes", "data", "x-shoal"]}

    await manager.post(SHOP, project({"db": db}, volumes={"data": {**settings, "x-shoal": {"backup": "offsite"}}}))


@pytest.mark.parametrize(("move", "path"), [({}, "./my data/db"), ({MOVED_TO_KEY: "media"}, "./media")])
async def test_project_volume_has_its_current_path(manager: Api, move: dict[str, str], path: str) -> None:
    key = volume_key("my data/db")
    mount = {"type": "volume", "source": key, "target": "/data", "volume": {"labels": {PATH_KIND_LABEL: DATA_PATH}}}
    db = service(volumes=[{**mount, PATH_KEY: "my data/db", **move}])
    entry = await deploy_and_find_entry(manager, db, {key: {}}, f"shop_{key}")
    assert entry == {"Stack": "shop", "Keys": ["x-shoal", "paths", path]}


@pytest.mark.parametrize(
    ("db", "settings"),
    [
        (service("data:/data"), {"external": True, "name": "shop_data"}),
        (service("data:/data"), {"driver_opts": {"type": "tmpfs", "device": "tmpfs"}}),
        (service("data:/data"), {"x-shoal": {"empty": "allowed"}}),
        (service("data:/data"), {"x-shoal": {"empty": "allowed", "failover_after": "60s"}}),
        (service("data:/data", deploy=GLOBAL), {}),
        (service(), {}),
    ],
)
async def test_volume_that_cannot_have_a_schedule_has_no_entry(manager: Api, db: Any, settings: Any) -> None:
    assert await deploy_and_find_entry(manager, db, {"data": settings}, "shop_data") is None
