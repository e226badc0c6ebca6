"""Tests a second stack that declares the volumes, networks, secrets and configs of the first."""

from base64 import b64encode
from typing import Any

import pytest

from common.compose.names import STACK_LABEL
from common.model import Config, Network, Secret
from manager.api.stacks.stacks import PATH as STACKS_PATH
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.deploys import GLOBAL, SHOP, deploy, project, service, start_tasks, workers  # noqa: F401

STAGING = f"{STACKS_PATH}/staging"
NAMED = {"name": "shop-data"}
CACHE = {**NAMED, "x-shoal": {"empty": "allowed"}}
NFS = {**NAMED, "driver_opts": {"type": "nfs", "o": "addr=127.0.0.1", "device": ":/data"}}


def sharing_project(content: bytes = b"a=1", command: str = "run") -> dict[str, Any]:
    app = service(networks=["net"], secrets=["key"], configs=["settings"], command=[command], scale=0)
    file = {"name": "shared", "file": "file"}
    body = project(
        {"app": app}, networks={"net": {"name": "shared"}}, secrets={"key": file}, configs={"settings": file}
    )
    return {**body, "Contents": dict.fromkeys(("secrets.key", "configs.settings"), b64encode(content).decode())}


def shared_objects(manager: Api) -> list[Any]:
    kinds: list[Any] = [Network, Secret, Config]
    return [each for kind in kinds for each in manager.store.view().all(kind) if each.spec.name.startswith("shared")]


def owners(manager: Api) -> list[str]:
    return [each.spec.labels[STACK_LABEL] for each in shared_objects(manager) if each.spec.name == "shared"]


@pytest.mark.parametrize("volumes", [False, True])
async def test_second_stack_neither_changes_nor_removes_shared_objects(manager: Api, volumes: bool) -> None:
    await manager.post(SHOP, sharing_project())
    await manager.settle()
    before = shared_objects(manager)

    plans = [
        await manager.post(STAGING, sharing_project()),
        await manager.post(STAGING, project({"app": service()})),
        await manager.post(f"{STAGING}/rollback", None, to="1"),
        await manager.post(f"{STAGING}/down", {"Volumes": volumes}),
    ]
    await manager.settle()
    assert {step["Action"] for plan in plans for step in plan["Steps"] if step["Name"] == "shared"} == {"keep"}
    assert shared_objects(manager) == before


@pytest.mark.parametrize("order", [(SHOP, STAGING), (STAGING, SHOP)])
async def test_only_the_owner_changes_content_and_nothing_outlasts_both(manager: Api, order: tuple[str, str]) -> None:
    await manager.post(SHOP, sharing_project())
    await manager.post(STAGING, sharing_project())
    _, message = await manager.expect_error("POST", STAGING, sharing_project(b"a=2"))
    assert "does not belong to this stack" in message
    assert "Only stack shop can change it" in message
    await manager.post(SHOP, sharing_project(b"a=2"))
    assert owners(manager) == ["shop"] * 3

    for stack in order:
        assert shared_objects(manager)
        await manager.post(f"{stack}/down", {})
        await manager.settle()
    assert shared_objects(manager) == []


@pytest.mark.parametrize("content", [b"a=1", b"a=2"])
async def test_second_stack_adopts_the_objects_of_a_removed_stack(manager: Api, content: bytes) -> None:
    await manager.post(SHOP, sharing_project())
    await manager.post(STAGING, sharing_project())
    await manager.post(f"{SHOP}/down", {})
    await manager.post(STAGING, sharing_project(content))
    assert owners(manager) == ["staging"] * 3


async def test_name_is_free_once_its_owner_cannot_roll_back_a_service_to_it(manager: Api) -> None:
    await manager.post(SHOP, sharing_project())
    await manager.post(STAGING, sharing_project())
    await manager.post(SHOP, project({"app": service(scale=0)}))
    await manager.expect_error("POST", STAGING, sharing_project(b"a=2"))

    await manager.post(SHOP, project({"other": service(command=["other"])}))
    await manager.settle()
    await manager.post(STAGING, sharing_project(b"a=2"))


def database(mount: Any = "data:/data", **settings: Any) -> dict[str, Any]:
    return {"db": service(mount, **{"image": "postgres:17", **settings})}


def subpath(name: str) -> dict[str, Any]:
    return {"type": "volume", "source": "data", "target": "/data", "volume": {"subpath": name}}


@pytest.mark.parametrize(
    ("first", "second", "volume"),
    [
        (database(), database(), NAMED),
        (database(), database(on="w2"), NAMED),
        (database(image="unknown"), database(image="unknown"), NAMED),
        (database(), database(image="app", command=["sidekiq"]), NAMED),
        (database(), database(image="custom", ports=["5432"]), NAMED),
        (database(), database(), {"name": "data-{{.Task.Slot}}"}),
        (database(deploy={}), database(), NAMED),
        (database(), database(deploy={}), NAMED),
        (database(deploy={}), database(deploy={}), NAMED),
        (database(deploy=GLOBAL), database(deploy=GLOBAL), NAMED),
        (database(on="w1"), database(on="w1"), CACHE),
        (database(on="w1"), database(on="w2"), NFS),
    ],
)
async def test_second_data_store_on_the_same_copy_is_refused(
    manager: Api, first: Any, second: Any, volume: Any
) -> None:
    await deploy(manager, first, volumes={"data": volume})
    await manager.settle()
    revision = manager.store.view().revision
    for query in ({"dry-run": "1"}, {}):
        _, message = await manager.expect_error("POST", STAGING, project(second, volumes={"data": volume}), **query)
        assert "service db of stack shop already writes to volume" in message
    assert manager.store.view().revision == revision

    await deploy(manager, second, "staging", volumes={"data": {"name": "staging-data"}})


@pytest.mark.parametrize(
    ("first", "second", "volume"),
    [
        (database(), {"dump": database()["db"]}, NAMED),
        (database(), database("data:/data:ro"), NAMED),
        (database("data:/data:ro"), database(), NAMED),
        (database(subpath("a")), database(subpath("b")), NAMED),
        (database(on="w1"), database(on="w2"), CACHE),
        (database(), database(), CACHE),
    ],
)
async def test_other_sharing_gets_a_warning(manager: Api, first: Any, second: Any, volume: Any) -> None:
    await deploy(manager, first, volumes={"data": volume})
    notes = await deploy(manager, second, "staging", volumes={"data": volume})
    assert any("volume shop-data, which stack shop uses too" in note for note in notes)


async def test_deployed_service_cannot_switch_to_the_other_stacks_volume(manager: Api) -> None:
    await deploy(manager, database(image="unknown"), volumes={"data": NAMED})
    await deploy(manager, database(image="unknown"), "staging", volumes={"data": {}})
    _, message = await manager.expect_error("POST", STAGING, project(database(), volumes={"data": NAMED}))
    assert "service db of stack shop already writes to volume" in message


@pytest.mark.parametrize(("image", "is_refused"), [("app", False), ("postgres:17", True)])
async def test_pair_that_has_run_together_starts_again(manager: Api, image: str, is_refused: bool) -> None:
    await deploy(manager, database(image=image), volumes={"data": NAMED})
    for volume in ({**NAMED, "external": True}, NAMED):
        await deploy(manager, database(image=image), "staging", volumes={"data": volume})
    await start_tasks(manager)
    await manager.call("POST", "/shoal/v1/cluster/services/shop_db/stop")

    status, _ = await manager.call("POST", "/shoal/v1/cluster/services/shop_db/start")
    assert (status >= 400) is is_refused


async def test_host_paths_can_be_shared(manager: Api) -> None:
    services = {
        "app": service("/var/run/docker.sock:/var/run/docker.sock", "/tmp:/tmp", "/etc/localtime:/etc/localtime")
    }
    await deploy(manager, services)
    await deploy(manager, services, "staging")
    assert len(await manager.get("/services")) == 2


async def test_volume_that_is_named_after_its_service_is_not_shared(manager: Api) -> None:
    for stack in ("shop", "staging"):
        assert await deploy(manager, database(), stack, volumes={"data": {"name": "{{.Service.Name}}"}}) == []


async def test_external_volume_deployed_service_and_rollback_are_not_refused(manager: Api) -> None:
    await deploy(manager, database(), volumes={"data": NAMED})
    await deploy(manager, database(), "staging", volumes={"data": {**NAMED, "external": True}})
    for stack in ("staging", "shop"):
        await deploy(manager, database(image="postgres:18"), stack, volumes={"data": NAMED})

    await deploy(manager, {"web": service()}, "staging")
    await manager.settle()
    await manager.post(f"{STAGING}/rollback", None, to="2")


@pytest.mark.parametrize("removes_staging", [False, True])
async def test_refusal_explains_how_the_first_stack_gets_its_data_back(manager: Api, removes_staging: bool) -> None:
    production = project(database(), volumes={"data": NAMED})
    await manager.post(SHOP, production)
    await manager.post(f"{SHOP}/down", {})
    await manager.post(STAGING, production)
    await manager.settle()
    _, message = await manager.expect_error("POST", SHOP, production)
    assert "If the data belongs to stack shop" in message

    if removes_staging:
        await manager.post(f"{STAGING}/down", {})
    else:
        await deploy(manager, database(), "staging", volumes={"data": {"name": "staging-data"}})
    await manager.post(SHOP, production)
