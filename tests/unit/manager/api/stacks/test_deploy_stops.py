"""Tests the stops that depend on what the receiving daemon adds to a deployment."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import BackupTarget, BackupTargetSpec, Cluster, Deployment, PreviewGroup, PreviewGroupSpec
from common.model.compose_import import ComposeContainer, FoundComposeProject
from common.model.node import RootCA
from manager.stacks.deploys.backup_stops import find_unknown_target_stops
from manager.stacks.deploys.database_ports import find_database_port_stops
from manager.stacks.deploys.footprints import DeployedFootprints
from manager.stacks.plans.translate import prepare_deployment
from manager.store.base import PutObject
from tests.unit.manager.api.api import Api

STACK = "/shoal/v1/cluster/stacks/shop"
UNKNOWN = "backup target offsite does not exist"


def body(schedule: str = "offsite", **fields: Any) -> dict[str, Any]:
    service = {"image": "busybox", "volumes": ["data:/data"], "deploy": {"labels": {COMPOSE_MODE_LABEL: ""}}}
    return {"Project": {"services": {"db": service}, "volumes": {"data": {"x-shoal": {"backup": schedule}}}}, **fields}


async def plan_stops(manager: Api, request: dict[str, Any]) -> list[str]:
    plan = await manager.post(f"{STACK}?dry-run=1", request)
    assert not any("backup target" in note for note in plan["Notes"])
    return plan.get("Stops", [])


async def form_cluster(manager: Api) -> None:
    [cluster] = manager.store.view().all(Cluster)
    await manager.store.commit([PutObject(replace(cluster, root_ca=RootCA(certificate="pem")))])


async def test_standalone_node_reports_its_unknown_targets(manager: Api) -> None:
    assert await plan_stops(manager, body()) == []
    [stop] = await plan_stops(manager, body(UnknownLocalTargets=["offsite"]))
    assert UNKNOWN in stop


async def test_cluster_stops_until_the_target_exists(manager: Api) -> None:
    await form_cluster(manager)
    [stop] = await plan_stops(manager, body())
    assert UNKNOWN in stop

    target = BackupTarget(id="t1", spec=BackupTargetSpec(name="offsite", repository="/backups"), sealed=b"")
    await manager.store.commit([PutObject(target)])
    assert await plan_stops(manager, body(UnknownLocalTargets=["offsite"])) == []


async def test_only_a_new_or_changed_schedule_stops(manager: Api) -> None:
    await form_cluster(manager)
    await manager.post(STACK, body(AcceptedStops=await plan_stops(manager, body())))
    assert await plan_stops(manager, body()) == []
    assert len(await plan_stops(manager, body("offsite every=1h"))) == 1

    await manager.call("DELETE", STACK)
    assert await plan_stops(manager, body()) == []


async def test_client_that_handles_no_stops_gets_a_warning(manager: Api) -> None:
    await form_cluster(manager)
    [note] = (await manager.post(STACK, body()))["Notes"]
    assert note.startswith(f"WARNING: {UNKNOWN}")


async def test_backup_stops_only_a_volume_that_is_neither_restored_nor_deployed(manager: Api) -> None:
    backed_up = {"BackedUpVolumes": ["shop_data"]}
    [stop] = await plan_stops(manager, body(**backed_up))
    assert "`shoal volume restore shop_data --from offsite`" in stop
    assert await plan_stops(manager, body(**backed_up, Volumes=["shop_data"])) == []

    await manager.post(STACK, body(**backed_up, AcceptedStops=[stop]))
    assert await plan_stops(manager, body(**backed_up)) == []


@pytest.mark.parametrize(("port", "count"), [("5432:5432", 0), ("5432", 0), ("5433:5432", 1)])
def test_ports_that_an_import_finds_are_deployed(port: str, count: int) -> None:
    found = FoundComposeProject(containers=[ComposeContainer(service="db", published_ports={"5432/tcp": 5432})])
    project = {"services": {"db": {"image": "postgres", "ports": [port]}}}
    prepared = prepare_deployment("shop", Deployment(project=project, import_choice="import", compose_projects=[found]))
    assert len([*find_database_port_stops(prepared, DeployedFootprints({}, {}))]) == count


async def test_backup_of_a_slot_stops_and_names_the_volume_to_restore(manager: Api) -> None:
    request = body(BackedUpVolumes=["db-2"])
    request["Project"]["volumes"]["data"]["name"] = "db-{{.Task.Slot}}"
    [stop] = await plan_stops(manager, request)
    assert "`shoal volume restore db-2 --from offsite`" in stop
    assert await plan_stops(manager, {**request, "Volumes": ["db-2"]}) == []


async def test_inactive_schedule_of_a_preview_does_not_stop(manager: Api) -> None:
    await form_cluster(manager)
    await manager.store.commit([PutObject(PreviewGroup(id="g1", spec=PreviewGroupSpec(name="shop-pr")))])
    prepared = prepare_deployment("shop-pr-1", Deployment(project=body()["Project"]))
    assert [*find_unknown_target_stops(manager.store.view(), prepared, DeployedFootprints({}, {}))] == []


def database(image: str, volume: str = "data", **fields: Any) -> dict[str, Any]:
    service = {"image": image, "volumes": [f"{volume}:/data"], "deploy": {"labels": {COMPOSE_MODE_LABEL: ""}}}
    return {"Project": {"services": {"db": service}, "volumes": {volume: {}}}, **fields}


@pytest.mark.parametrize(
    ("deployed", "requested", "volume", "stops"),
    [
        ("postgres:16", "postgres:17", "data", True),
        ("postgres:16", "postgres:16@sha256:" + "2" * 64, "data", True),
        ("postgres:16", "docker.io/library/postgres:16", "data", False),
        ("postgres", "postgres", "data", False),
        ("postgres:16", "postgres:17", "other", False),
        ("shop:1", "shop:2", "data", False),
    ],
)
async def test_one_off_stops_before_it_opens_a_data_store_with_another_image(
    manager: Api, deployed: str, requested: str, volume: str, stops: bool
) -> None:
    await manager.post(STACK, database(deployed, Images={"db": {"Digest": "sha256:" + "1" * 64}}))
    plan = await manager.post(f"{STACK}/run?dry-run=1", database(requested, volume, Only=["db"], AcceptedStops=[]))
    found = [stop for stop in plan.get("Stops", []) if f"would open its data with {requested}" in stop]
    assert len(found) == stops

    if stops:
        await manager.expect_error("POST", f"{STACK}/run", database(requested, Only=["db"], AcceptedStops=[]))
        await manager.post(f"{STACK}/run", database(requested, Only=["db"], AcceptedStops=found))
