"""Tests the commands, refusals and warnings around services that are pinned to a node."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Node, Service, SlotPin, Stack, Task
from common.model.slot_pin import AnonymousVolume
from common.project_paths import CONFIG_FILE, DATA_PATH, PATH_KIND_LABEL, volume_key
from common.projectfiles.deployed import PATH_KEY
from common.protocol.node_data import NODE_DATA_PATH
from common.protocol.slot_pins import PINS_PATH
from manager.api.volumes.volumes import PATH as VOLUMES_PATH
from manager.findings.finding import Kind
from manager.store.base import DeleteObject, PutObject
from tests.harness.api_requests import ALICE, forwarded_headers
from tests.harness.findings import list_findings
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.deploys import SHOP, deploy, project, service, start_tasks, workers  # noqa: F401


async def listed_pins(manager: Api) -> list[tuple[str, str, list[str]]]:
    return [(pin["Service"], pin["Node"], pin["Reasons"]) for pin in (await manager.get(PINS_PATH))["Pins"]]


async def test_constraint_that_excludes_the_data_is_rejected_until_the_service_is_repinned(manager: Api) -> None:
    await deploy(manager, {"db": service("/srv/db:/data", on="w1")})
    await start_tasks(manager)
    moved = {"db": service("/srv/db:/data", on="w2")}
    for _ in ("while it runs", "after down"):
        _, message = await manager.expect_error("POST", SHOP, project(moved))
        assert "host path /srv/db of service shop_db is on node w1" in message
        assert "`shoal service repin shop_db NODE`" in message
        await manager.call("DELETE", SHOP, volumes="1")

    result = await manager.post(f"{PINS_PATH}/shop_db", {"Node": "w2"})
    warning = "host path /srv/db stays on node w1: nothing is copied"
    assert result == {"Services": ["shop_db"], "Warnings": [warning], "Pinned": True}
    await deploy(manager, moved)
    assert await listed_pins(manager) == [("shop_db", "w2", ["host path /srv/db"])]


async def test_down_keeps_the_pin_of_a_port_unless_it_removes_volumes(manager: Api) -> None:
    services = {"web": service(on="w1", ports=["127.0.0.1:3000:80"])}
    for volumes, pins in (("0", [("shop_web", "w1", ["node-local port"])]), ("1", [])):
        await deploy(manager, services)
        await start_tasks(manager)
        await manager.call("DELETE", SHOP, volumes=volumes)
        assert await listed_pins(manager) == pins


async def test_mounting_data_of_two_nodes_is_rejected(manager: Api) -> None:
    services = {"a": service("/srv/a:/a", on="w1"), "b": service("/srv/b:/b", on="w2")}
    await deploy(manager, services)
    await start_tasks(manager)
    _, message = await manager.expect_error("POST", SHOP, project(services | {"c": service("/srv/a:/a", "/srv/b:/b")}))
    assert "host path /srv/b is on node w2, but the other data of service shop_c is on node w1" in message

    await manager.call("POST", PINS_PATH, {"Paths": "/srv/b/, /mnt"})
    await deploy(manager, services | {"c": service("/srv/a:/a", "/srv/b:/b")})
    assert (await manager.get(PINS_PATH))["SharedPaths"] == ["/mnt", "/srv/b"]


@pytest.mark.parametrize("paths", ["srv", "/", "/a,b", "/a\x1b", "/a" * 3000])
async def test_invalid_shared_paths_are_rejected(manager: Api, paths: str) -> None:
    assert (await manager.expect_error("POST", PINS_PATH, {"Paths": paths}))[0] == 400


@pytest.mark.parametrize(
    ("name", "body", "status", "text"),
    [
        ("shop_none", {"Node": "w2"}, 404, "service shop_none not found"),
        ("shop_db", {"Node": "w9"}, 404, "node w9 not found"),
        ("shop_db", {"Node": "node0"}, 409, "choose another node"),
        ("shop_db", {"Node": "w2", "Source": "w2"}, 400, "is pinned to w1"),
        ("shop_web", {"Node": "w2"}, 409, "is not pinned"),
    ],
)
async def test_invalid_repin_changes_nothing(manager: Api, name: str, body: Any, status: int, text: str) -> None:
    await deploy(manager, {"db": service("/srv/db:/data", on="w1"), "web": service()})
    await start_tasks(manager)
    code, message = await manager.expect_error("POST", f"{PINS_PATH}/{name}", body)
    assert (code, text in message) == (status, True), message
    assert [pin.node_id for pin in manager.store.view().all(SlotPin)] == ["w1"]


async def test_node_removal_and_volume_move_name_the_pinned_data(manager: Api) -> None:
    await deploy(manager, {"db": service("/srv/db:/data", "rows:/rows")}, volumes={"rows": {}})
    await start_tasks(manager)
    ((_, home, _),) = await listed_pins(manager)
    warning = (await manager.get(f"{NODE_DATA_PATH}/{home}"))["Warnings"][-1]
    assert warning.startswith(f"service shop_db keeps its data in host path /srv/db on node {home}")

    other = "w1" if home == "w2" else "w2"
    status, message = await manager.expect_error("POST", f"{VOLUMES_PATH}/shop_rows/move", {"Node": other})
    assert (status, "and also host path /srv/db" in message) == (409, True)


async def test_one_off_command_runs_with_the_host_path(manager: Api) -> None:
    services = {"db": service("/srv/db:/data")}
    await deploy(manager, services)
    await start_tasks(manager)
    await manager.post(f"{SHOP}/run", {**project(services), "Only": ["db"]})
    await start_tasks(manager)
    tasks = [*manager.store.view().all(Task)]
    assert (len(tasks), len({task.node_id for task in tasks})) == (2, 1)
    assert manager.store.view().count(SlotPin) == 1


async def test_one_off_command_does_not_move_a_volume_that_is_in_use(manager: Api) -> None:
    volumes: dict[str, Any] = {"a": {}, "b": {}}
    await deploy(manager, {"a": service("a:/a"), "b": service("b:/b")}, volumes=volumes)
    await start_tasks(manager)
    request = {**project({"backup": service("a:/a:ro", "b:/b:ro")}, volumes=volumes), "Only": ["backup"]}
    _, message = await manager.expect_error("POST", f"{SHOP}/run", request)
    assert "which a running service uses" in message
    assert "`shoal volume move shop_a w" in message
    assert manager.store.view().count(Service) == 2


@pytest.mark.parametrize(
    ("options", "mounts", "is_reported"),
    [
        ({"copies": 1}, ["rows:/pg"], True),
        ({}, ["rows:/pg"], False),
        ({"copies": 1}, ["rows:/pg/da"], False),
        ({"copies": 1}, ["rows:/pg/data"], False),
        ({"copies": 1}, ["rows:/pg", "/pg/data"], False),
    ],
)
async def test_image_volume_below_a_replicated_mount_is_reported(
    manager: Api, options: dict[str, int], mounts: list[str], is_reported: bool
) -> None:
    for settings in ({}, options):  # a volume that is replicated from the start includes the VOLUME
        await deploy(manager, {"db": service(*mounts, on="w1")}, volumes={"rows": {"x-shoal": settings}})
        await start_tasks(manager)
    view = manager.store.view()
    (db,) = view.all(Service)
    (node,) = view.find(Node, "hostname", "w1")
    volume = AnonymousVolume(db.id, "shop_db", 1, 1, "/pg/data", has_data=True)
    description = replace(node.description, anonymous_volumes=[volume], current_anonymous_volumes={"a" * 64: volume})
    await manager.store.commit([PutObject(replace(node, description=description))])

    findings = [finding.text for finding in list_findings(manager.store.view(), Kind.DATA_LOCATION)]
    warnings = (await manager.get(PINS_PATH, stack="shop"))["Warnings"]
    for texts in (findings, warnings):
        assert sum("writes /pg/data to an anonymous volume" in text for text in texts) == is_reported


async def test_host_path_that_blocks_a_failover_is_reported(manager: Api) -> None:
    await deploy(manager, {"db": service("rows:/pg", "/srv/logs:/logs")}, volumes={"rows": {"x-shoal": {"copies": 1}}})
    await start_tasks(manager)
    (warning,) = (await manager.get(PINS_PATH, stack="shop"))["Warnings"]
    assert warning.startswith("volume shop_rows does not fail over automatically")
    assert "host path /srv/logs" in warning


async def test_path_whose_users_run_on_several_nodes_is_reported(manager: Api) -> None:
    await manager.call("POST", PINS_PATH, {"Paths": "/srv"})
    await deploy(manager, {"web": service("/srv/media:/media", scale=2)})
    await start_tasks(manager)
    assert await manager.get(PINS_PATH) == {"Pins": [], "SharedPaths": ["/srv"], "Warnings": []}

    await manager.call("POST", PINS_PATH, {"Paths": ""})
    (warning,) = (await manager.get(PINS_PATH))["Warnings"]
    assert "host path /srv/media, but the tasks that mount it run on nodes w1, w2" in warning


async def test_plan_names_the_stack_that_already_mounts_a_volume(manager: Api) -> None:
    services, volumes = {"app": service("data:/data")}, {"data": {"name": "uploads"}}
    for _ in range(2):
        assert await deploy(manager, services, "live", volumes=volumes) == []
    plan = await manager.post(SHOP, project({"other": services["app"]}, volumes=volumes), **{"dry-run": "1"})
    (note,) = plan["Notes"]
    assert note.startswith("service other writes to volume uploads, which stack live uses too")


async def test_service_that_an_earlier_release_stopped_starts_only_on_a_named_node(manager: Api) -> None:
    db = service("/srv/db:/data")
    await deploy(manager, {"db": db})
    await manager.call("POST", "/shoal/v1/cluster/services/shop_db/stop")
    await manager.settle()
    view = manager.store.view()
    (stack,) = view.all(Stack)
    earlier = replace(stack, revisions=[replace(stack.current_revision, status="")])
    await manager.store.commit([PutObject(earlier), *map(DeleteObject, view.all(Task))])

    message = "did not record the node with its host path /srv/db"
    assert message in (await manager.expect_error("POST", "/shoal/v1/cluster/services/shop_db/start"))[1]
    assert message in (await manager.expect_error("POST", SHOP, project({"db": db})))[1]
    assert message in (await manager.expect_error("POST", SHOP, project({"db": {**db, "command": ["new"]}})))[1]
    await deploy(manager, {"db": service("/srv/db:/data", on="w2")})
    await start_tasks(manager)
    assert await listed_pins(manager) == [("shop_db", "w2", ["host path /srv/db"])]


async def test_config_file_inside_a_project_volume_is_reported_after_down(manager: Api) -> None:
    def mount(path: str, kind: str) -> dict[str, Any]:
        options = {"subpath": "content", "labels": {PATH_KIND_LABEL: kind}}
        return {"type": "volume", "source": volume_key(path), "target": f"/{kind}", "volume": options, PATH_KEY: path}

    web = {**service(on="w1"), "volumes": [mount(".", DATA_PATH), mount("app.conf", CONFIG_FILE)]}
    await deploy(manager, {"web": web}, volumes={"path.": {}, "path.app.conf": {}})
    await start_tasks(manager)
    assert (await manager.get(f"{SHOP}/paths"))["Unplaced"] == ["app.conf"]

    node = manager.store.view().get(Node, "w1")
    assert node is not None
    description = replace(node.description, volumes=["shop_path.", "shop_path.app.conf"])
    await manager.store.commit([PutObject(replace(node, description=description))])
    await manager.call("DELETE", SHOP)
    paths = await manager.get(f"{SHOP}/paths")
    assert (paths["Volumes"], paths["Unplaced"]) == (["."], ["app.conf"])


async def test_mounts_of_a_project_volume_are_remembered_until_their_service_is_deployed_again(manager: Api) -> None:
    options = {"subpath": "content/17", "labels": {PATH_KIND_LABEL: DATA_PATH}}
    mount = {"type": "volume", "source": "path.db", "target": "/data", "volume": options, PATH_KEY: "db"}
    await deploy(manager, {"db": {**service(on="w1"), "volumes": [mount]}}, volumes={"path.db": {}})
    await start_tasks(manager)
    status, response = await manager.call("DELETE", SHOP, headers=forwarded_headers(ALICE))
    assert status == 200, response
    await deploy(manager, {"web": service()})
    await manager.call("DELETE", SHOP)
    assert (await manager.get(f"{SHOP}/paths"))["FormerMounts"] == [["db", "/data", "db", "17"]]

    await deploy(manager, {"db": service()})
    assert (await manager.get(f"{SHOP}/paths"))["FormerMounts"] == []


async def test_deploy_user_removes_a_pinned_stack_with_its_volumes(manager: Api) -> None:
    await deploy(manager, {"db": service("/data", on="w1")})
    await start_tasks(manager)
    assert manager.store.view().find(SlotPin, "stack", "shop")
    status, response = await manager.call("DELETE", SHOP, headers=forwarded_headers(ALICE), volumes="1")
    assert status == 200, response
    assert not manager.store.view().find(SlotPin, "stack", "shop")
