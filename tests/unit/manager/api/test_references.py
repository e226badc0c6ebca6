"""Tests that every cleanup agrees on what is still needed, and that commands name the data that they abandon."""

from typing import Any
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL, PINNED_NODE_KEY
from common.errors import Unavailable
from common.model import (
    BackupTarget,
    Cluster,
    Network,
    Node,
    NodeDescription,
    NodeSpec,
    Service,
    Stack,
    StackSpec,
    Volume,
    VolumePlacement,
    VolumePlacementSpec,
)
from common.model.node import NodeStatus
from common.model.preview import PreviewGroup, PreviewGroupSpec
from common.model.stack import GitOpsSource
from common.model.target import BackupTargetSpec
from common.protocol import references
from common.protocol.node_data import LEAVE_WARNINGS_PATH, NODE_DATA_PATH
from manager.api.references import PATH as REFERENCES_PATH
from manager.store.base import KINDS, PutObject
from tests.unit.manager.api.api import NODE, Api
from tests.unit.manager.api.deploys import SHOP, deploy


async def holders(manager: Api, kind: str, name: str) -> list[tuple[str, str]]:
    return [(entry["Name"], entry["Reason"]) for entry in await manager.get(REFERENCES_PATH, kind=kind, name=name)]


async def kept_by_prune(manager: Api, kind: str, *names: str) -> Any:
    return await manager.post(references.PATH, {"kind": kind, "candidates": [{"name": name} for name in names]})


async def add_worker(manager: Api, name: str, **description: Any) -> None:
    node = Node(id=name, description=NodeDescription(hostname=name, **description), status=NodeStatus(state="down"))
    await manager.store.commit([PutObject(node)])


def service_names(manager: Api) -> set[str]:
    return {service.spec.name for service in manager.store.view().all(Service) if not service.pending_delete}


def deleted_volumes(manager: Api) -> set[str]:
    return {volume.spec.name for volume in manager.store.view().all(Volume)}


async def test_volumes_and_images_are_needed_as_long_as_a_rollback_reaches_them(manager: Api) -> None:
    for version in "123":
        service = {"image": f"app:{version}", "volumes": [f"v{version}:/data"], "deploy": {"replicas": 0}}
        await deploy(manager, {"db": service}, volumes={f"v{version}": {}})
    expected = {"1": [("shop", "rollback")], "2": [("shop_db", "rollback")], "3": [("shop_db", "spec")], "4": []}
    for version, found in expected.items():
        assert await holders(manager, "volume", f"shop_v{version}") == found
        assert await holders(manager, "image", f"app:{version}") == found
    assert await kept_by_prune(manager, "volume", "shop_v1", "shop_v4") == ["shop_v1"]
    assert await kept_by_prune(manager, "image", "docker.io/library/app:1", "app:4") == ["docker.io/library/app:1"]
    assert len(await manager.get(REFERENCES_PATH, kind="volume")) == 3
    await manager.call("DELETE", SHOP)
    assert await kept_by_prune(manager, "volume", "shop_v1", "shop_v3") == []


async def test_network_of_an_earlier_revision_survives_a_prune_but_can_be_removed_by_name(manager: Api) -> None:
    await manager.post("/networks/create", {"Name": "shared", "Driver": "overlay"})
    await deploy(manager, {"web": {"networks": ["shared"]}}, networks={"shared": {"external": True}})
    for command in "ab":
        await deploy(manager, {"web": {"command": command}})
    assert await holders(manager, "network", "shared") == [("shop", "rollback")]
    assert not (await manager.post("/networks/prune", None))["NetworksDeleted"]
    assert (await manager.call("DELETE", "/networks/shared"))[0] == 204


async def test_volume_of_an_unused_slot_survives_a_prune_but_can_be_removed_by_name(manager: Api) -> None:
    mount = {"Type": "volume", "Source": "data-{{.Task.Slot}}", "Target": "/data"}
    await manager.post(
        "/services/create", {"Name": "db", "TaskTemplate": {"ContainerSpec": {"Image": "busybox", "Mounts": [mount]}}}
    )
    await add_worker(manager, "w1", volumes=["data-1", "data-2"])
    await manager.settle()
    assert await holders(manager, "volume", "data-2") == [("db", "scale-up")]
    assert await kept_by_prune(manager, "volume", "data-2", "data-x") == ["data-2"]
    assert (await manager.call("DELETE", "/shoal/v1/cluster/volumes/data-1"))[0] == 409
    assert (await manager.call("DELETE", "/shoal/v1/cluster/volumes/data-2"))[0] == 204


@pytest.mark.parametrize(
    "service",
    [
        {"x-shoal": {"web": {"address": "new.example.com:80", "redirect_from": ["old.example.com"]}}},
        {"deploy": {"labels": {"shoal.web": "old.example.com:80"}}},
        {
            "labels": {
                "traefik.enable": "true",
                "traefik.http.routers.a.rule": "Host(`old.example.com`)",
                "traefik.http.routers.a.tls": "true",
            }
        },
    ],
)
async def test_hostname_that_a_rollback_can_reach_still_needs_its_certificate(
    manager: Api, service: dict[str, Any]
) -> None:
    await manager.call("POST", "/shoal/v1/cluster/web/settings", {"Labels": "traefik"})
    await deploy(manager, {"web": service})
    for command, holder in (("a", "shop_web"), ("b", "shop")):
        await deploy(manager, {"web": {"command": [command]}})
        assert await holders(manager, "certificate", "old.example.com") == [(holder, "rollback")]


async def test_secrets_that_settings_name_are_listed_but_can_be_removed(manager: Api) -> None:
    for name in ("Token", "api-key"):
        await manager.post("/secrets/create", {"Name": name, "Data": "eA=="})
    stack = Stack(id="site", spec=StackSpec(name="site"), follow=GitOpsSource(secret="token"))
    group = PreviewGroup(id="pr", spec=PreviewGroupSpec(name="pr", secrets=["api-key"]))
    await manager.store.commit([PutObject(stack), PutObject(group)])

    assert await holders(manager, "secret", "Token") == [("site", "repository")]
    assert await holders(manager, "secret", "api-key") == [("pr", "previews")]
    for name in ("Token", "api-key"):
        assert (await manager.call("DELETE", f"/secrets/{name}"))[0] == 204


async def test_unknown_kind_is_rejected(manager: Api) -> None:
    status, message = await manager.expect_error("GET", REFERENCES_PATH, kind="port")
    assert (status, "use volume, image" in message) == (400, True)


async def test_down_keeps_a_volume_that_another_stack_needs_for_a_rollback(manager: Api) -> None:
    await deploy(manager, {"db": {"volumes": ["data:/data"]}}, volumes={"data": {}})
    external = {"data": {"external": True, "name": "shop_data"}}
    await deploy(manager, {"job": {"volumes": ["data:/data"]}}, "reports", volumes=external)
    await deploy(manager, {"job": {}}, "reports")
    _, plan = await manager.call("DELETE", SHOP, volumes="1")
    assert plan["Notes"] == ["keeping volume shop_data: service reports_job needs it for a rollback"]
    assert not deleted_volumes(manager)


def from_directory(directory: str, *services: str) -> dict[str, Any]:
    files = {"Project": {"Directory": directory}, "Services": {"compose.yaml": services}}
    return {"Files": files, "Origin": {"Directory": directory}}


async def test_project_in_a_directory_of_the_same_name_leaves_the_other_one_alone(manager: Api) -> None:
    await deploy(manager, {"db": {"volumes": ["rows:/d"]}}, volumes={"rows": {}}, **from_directory("/a/shop", "db"))
    blog = {"blog": {"volumes": ["posts:/d"]}}
    for _ in range(2):
        (note,) = await deploy(manager, blog, volumes={"posts": {}}, **from_directory("/b/shop", "blog"))
        assert note.startswith("leaving db alone")
    await manager.call("DELETE", SHOP, volumes="1", directory="/b/shop", services="blog")
    assert (service_names(manager), deleted_volumes(manager)) == ({"shop_db"}, {"shop_posts"})
    assert not any(network.pending_delete for network in manager.store.view().all(Network))
    await manager.call("DELETE", SHOP, volumes="1", directory="/moved/shop", services="db")
    assert (service_names(manager), "shop_rows" in deleted_volumes(manager)) == (set(), True)


async def test_stack_reports_the_files_of_its_last_deploy(manager: Api) -> None:
    production, development = ({"Directory": "/shop", "Files": [name]} for name in ("production.yaml", "compose.yaml"))

    async def origin() -> Any:
        return (await manager.get(SHOP, summary="1"))["Origin"]

    await deploy(manager, {"web": {}}, Origin=development)
    await deploy(manager, {"web": {}}, Origin=production)  # this adds no revision
    assert await origin() == production
    await deploy(manager, {"web": {}, "debug": {}}, Origin=development)
    assert await origin() == development
    await manager.call("POST", f"{SHOP}/rollback")
    assert await origin() == production
    await deploy(manager, {"web": {}, "edited": {}})  # as the dashboard does
    assert await origin() == production


async def test_down_from_another_directory_keeps_an_unmounted_volume_of_the_first_project(manager: Api) -> None:
    await deploy(manager, {"db": {}}, volumes={"archive": {}}, **from_directory("/a/shop", "db"))
    await manager.call("DELETE", SHOP, volumes="1", directory="/b/shop", services="blog")
    assert (service_names(manager), deleted_volumes(manager)) == ({"shop_db"}, set())


@pytest.mark.parametrize(("directory", "keep"), [("/a/shop", True), ("/b/shop", False)])
async def test_orphans_are_removed_from_the_same_directory_or_on_request(
    manager: Api, directory: str, keep: bool
) -> None:
    await deploy(manager, {"db": {}, "web": {}}, **from_directory("/a/shop", "db", "web"))
    await deploy(manager, {"web": {}}, **from_directory(directory, "web"), RemoveOrphans=not keep)
    assert service_names(manager) == {"shop_web"}


def bind_service(node: str, path: str = "/srv/shop/data", mode: str = "rw", **placement: Any) -> dict[str, Any]:
    """Return a service that mounts a relative directory, as a client on `node` sends it. A client elsewhere sends no pin."""
    pin = {PINNED_NODE_KEY: {"id": node, "reason": "./data"}} if node else {}
    settings = {"labels": {COMPOSE_MODE_LABEL: "true"}, "placement": placement}
    return {"db": {"volumes": [f"{path}:/data:{mode}"], "deploy": settings, **pin}}


def pinned_node(manager: Api) -> str:
    (service,) = manager.store.view().all(Service)
    placement = service.spec.task_template.placement
    return placement.pinned.node_id if placement and placement.pinned else ""


@pytest.mark.parametrize("client", ["w1", ""])
async def test_service_stays_with_its_bind_mount_when_deployed_from_elsewhere(manager: Api, client: str) -> None:
    await add_worker(manager, "w1")
    assert "service db is pinned to one node" in (await deploy(manager, bind_service(NODE)))[-1]
    assert "stays with its data in /srv/shop/data" in (await deploy(manager, bind_service(client)))[0]
    assert pinned_node(manager) == NODE
    project = {"services": {"db": {"image": "busybox", **bind_service(client, "/home/me/data")["db"]}}}
    status, message = await manager.expect_error("POST", SHOP, {"Project": project})
    assert (status, "data is in /srv/shop/data" in message) == (400, True)


async def test_constraint_moves_a_service_away_from_its_bind_mount_with_a_note(manager: Api) -> None:
    await add_worker(manager, "w1")
    await deploy(manager, bind_service(NODE))
    notes = await deploy(manager, bind_service("w1", constraints=["node.hostname==w1"]))
    assert (pinned_node(manager), "moves it away from its data" in notes[0]) == ("w1", True)


async def test_read_only_bind_mount_follows_the_client(manager: Api) -> None:
    await add_worker(manager, "w1")
    for node in (NODE, "w1"):
        assert len(await deploy(manager, bind_service(node, mode="ro"))) == 1
    assert pinned_node(manager) == "w1"


async def test_node_removal_names_the_abandoned_data_and_records_the_loss(manager: Api) -> None:
    await add_worker(manager, "w1", volumes=["data", "plain", "unused"])
    await deploy(manager, bind_service("w1"))
    await deploy(manager, {"db": {"volumes": ["v:/data"]}}, "old", volumes={"v": {"name": "plain"}})
    placement = VolumePlacement(id="p", spec=VolumePlacementSpec(name="data"), primary="w1")
    cache = replace(placement, id="q", spec=VolumePlacementSpec(name="cache", reprovision=True))
    await manager.store.commit([PutObject(placement), PutObject(cache)])
    plan = await manager.get(f"{NODE_DATA_PATH}/w1")
    assert [text.split()[1] for text in plan["Warnings"]] == ["data", "plain", "shop_db"]
    assert await manager.call("DELETE", "/nodes/w1") == (200, {"Warnings": plan["Warnings"]})
    losses = {p.spec.name: [loss.cause for loss in p.losses] for p in manager.store.view().all(VolumePlacement)}
    assert losses == {"data": ["node w1 was removed"], "plain": ["node w1 was removed"], "cache": []}


@pytest.mark.parametrize("has_quorum", [True, False])
async def test_loss_of_a_leaving_manager_is_only_a_note_without_a_quorum(
    manager: Api, monkeypatch: pytest.MonkeyPatch, has_quorum: bool
) -> None:
    other = Node(id="m2", spec=NodeSpec(role="manager"))
    placement = VolumePlacement(id="p", spec=VolumePlacementSpec(name="data"), primary=NODE)
    await manager.store.commit([PutObject(other), PutObject(placement)])
    error = None if has_quorum else Unavailable("no leader")
    monkeypatch.setattr(manager.store, "check_available", AsyncMock(side_effect=error))

    report = await manager.get(LEAVE_WARNINGS_PATH)
    assert len(report["Warnings"]) == 1
    assert report["Notes"] == ([] if has_quorum else report["Warnings"])


async def test_last_manager_warns_about_backup_keys_and_keeps_nothing_of_the_cluster(manager: Api) -> None:
    await deploy(manager, {"web": {"deploy": {"replicas": 0}}})
    placement = VolumePlacement(id="p", spec=VolumePlacementSpec(name="data"), primary=NODE)
    target = BackupTarget(id="t", spec=BackupTargetSpec(name="offsite"))
    await manager.store.commit([PutObject(placement), PutObject(target)])
    (warning,) = (await manager.get(LEAVE_WARNINGS_PATH))["Warnings"]
    assert "key for backup target offsite" in warning
    await manager.post("/swarm/leave", None)
    assert {kind for kind in KINDS if manager.store.view().count(kind)} == {Cluster, Node, Network}
