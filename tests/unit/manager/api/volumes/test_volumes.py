"""Tests the cluster volume API: listing, moving, replica checks and removal."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any, cast

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL, STACK_LABEL
from common.model import (
    Cluster,
    Node,
    NodeDescription,
    NodeSpec,
    NodeStatus,
    Volume,
    VolumeLoss,
    VolumePlacement,
    VolumePlacementSpec,
    VolumeSpec,
    VolumeState,
)
from manager.api.status.events import events_for_store_change
from manager.api.volumes.volumes import PATH
from manager.findings.volumes import volume_findings
from manager.state.volumes.volumes import desired_placement_spec
from manager.store.base import ObjectChange, PutObject, StoreView
from tests.harness.api_requests import forwarded_headers, make_service_spec
from tests.unit.manager.api.access.test_deploy_role import ALICE
from tests.unit.manager.api.api import NODE, Api

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def spec_with_volume(name: str, stack: str, source: str) -> dict[str, Any]:
    mount = {"Type": "volume", "Source": source, "Target": "/data"}
    template = {"ContainerSpec": {"Image": "busybox", "Mounts": [mount]}}
    return make_service_spec(name, Labels={STACK_LABEL: stack, COMPOSE_MODE_LABEL: ""}, TaskTemplate=template)


async def test_list_shows_primary_nodes_and_services_of_each_volume(manager: Api) -> None:
    await manager.post("/services/create", spec_with_volume("shop_db", "shop", "shop_data"))
    node = manager.store.view().get(Node, NODE)
    assert node is not None
    description = replace(node.description, volumes=["blog_data", "shop_data"])
    await manager.store.commit([PutObject(replace(node, description=description))])
    await manager.settle()
    blog, shop = await manager.get(PATH)
    nodes = [{"ID": NODE, "Name": NODE, "State": node.status.state}]
    assert shop == {"Name": "shop_data", "Home": shop["Home"], "Nodes": nodes, "Services": ["shop_db"], "Removing": []}
    assert (blog["Name"], blog["Home"], blog["Services"]) == ("blog_data", "", [])
    status, visible = await manager.call("GET", PATH, headers=forwarded_headers(ALICE))
    assert (status, [volume["Name"] for volume in visible]) == (200, ["shop_data"])


async def add_replicated_volume(manager: Api) -> None:
    """Add five nodes and the volume shop_data, with its primary on node1 and a replica on node2."""
    nodes = [
        Node(
            id=f"node{number}",
            spec=NodeSpec(labels={"disk": "fast"} if number < 4 else {}),
            status=NodeStatus(state="ready" if number < 5 else "down"),
            description=NodeDescription(hostname=f"host{number}"),
        )
        for number in range(1, 6)
    ]
    states = {
        "node1": VolumeState(epoch=2, size=4096),
        "node2": VolumeState(epoch=2, taken_at=NOW, size=4000),
        "node3": VolumeState(preserved_volumes=["shop_data.before-2"]),
    }
    placement = VolumePlacement(
        id="home",
        spec=VolumePlacementSpec(name="shop_data", copies=1),
        primary="node1",
        epoch=2,
        replicas=["node2"],
        states=states,
    )
    await manager.store.commit([*map(PutObject, nodes), PutObject(placement)])


@pytest.mark.parametrize("change", [{"replicas": []}, {"epoch": 99}])
async def test_replica_that_the_status_does_not_count_is_listed_as_outdated(manager: Api, change: dict) -> None:
    await add_replicated_volume(manager)
    (placement,) = manager.store.view().all(VolumePlacement)
    await manager.store.commit([PutObject(replace(placement, **change))])
    (listed,) = await manager.get(PATH)
    assert [(replica["Node"], replica.get("Outdated")) for replica in listed["Copies"]] == [("host2", True)]


async def test_list_shows_size_replicas_and_preserved_data(manager: Api) -> None:
    await add_replicated_volume(manager)
    (listed,) = await manager.get(PATH)
    assert (listed["Home"], listed["Size"], listed["Wanted"]) == ("host1", 4096, 1)
    assert listed["Copies"] == [{"Node": "host2", "State": "ready", "Taken": "2026-01-01T00:00:00Z"}]
    assert listed["Aside"] == [{"Node": "host3", "Name": "shop_data.before-2"}]


async def test_volume_move_can_be_redirected_and_canceled(manager: Api) -> None:
    await add_replicated_volume(manager)
    for node, move_target in (("host3", "host3"), ("host2", "host2"), ("host1", "")):
        assert (await manager.call("POST", f"{PATH}/shop_data/move", {"Node": node}))[0] == 204
        (listed,) = await manager.get(PATH)
        assert listed["Moving"] == move_target


@pytest.mark.parametrize(
    ("volume", "node", "expected"),
    [
        ("shop_data", "host9", "node host9 not found"),
        ("shop_data", "host5", "node host5 cannot accept volumes: it is in state down"),
        ("shop_data", "host4", "service shop_db uses the volume but cannot run on node host4"),
        ("nothing", "host2", "no such volume: nothing"),
    ],
)
async def test_invalid_volume_move_is_rejected(manager: Api, volume: str, node: str, expected: str) -> None:
    await add_replicated_volume(manager)
    service = spec_with_volume("shop_db", "shop", "shop_data")
    service["TaskTemplate"]["Placement"] = {"Constraints": ["node.labels.disk == fast"]}
    await manager.post("/services/create", service)
    _, message = await manager.expect_error("POST", f"{PATH}/{volume}/move", {"Node": node})
    assert expected in message


async def test_move_to_a_node_without_enough_space_is_rejected(manager: Api) -> None:
    await add_replicated_volume(manager)
    node = manager.store.view().get(Node, "node3")
    assert node is not None
    await manager.store.commit([PutObject(replace(node, description=replace(node.description, free_space=3000)))])
    _, message = await manager.expect_error("POST", f"{PATH}/shop_data/move", {"Node": "host3"})
    assert message == "not enough free space on node host3: the volume needs 4.1kB, about 3kB is available"


async def test_placement_tracking_can_be_enabled_for_all_services(manager: Api) -> None:
    assert (await manager.call("POST", PATH, {"Homes": True}))[0] == 204
    (cluster,) = manager.store.view().all(Cluster)
    assert cluster.places_all_volumes


async def replica_findings(manager: Api, hours: float) -> list[str]:
    """Return the doctor's replica findings as of `hours` after the snapshot was taken."""
    view = manager.store.view()
    later = cast(
        StoreView,
        SimpleNamespace(all=view.all, count=view.count, get=view.get, find=view.find, now=NOW + timedelta(hours=hours)),
    )
    return [finding.text for placement in later.all(VolumePlacement) for finding in volume_findings(later, placement)]


async def test_doctor_reports_stale_or_missing_replicas(manager: Api) -> None:
    await add_replicated_volume(manager)
    (placement,) = manager.store.view().all(VolumePlacement)
    age = (placement.created_at - NOW).total_seconds() / 3600  # hours from the snapshot to the placement's creation
    assert await replica_findings(manager, 2 / 60) == []
    assert "no replica newer than 4 minutes" in (await replica_findings(manager, 4.5 / 60))[0]
    failing_states = placement.states | {"node2": VolumeState(error="no space left on node host2")}
    await manager.store.commit([PutObject(replace(placement, states=failing_states))])
    assert await replica_findings(manager, age + 1) == [
        "volume shop_data has none of 1 replicas: no space left on node host2"
    ]
    two_replicas = replace(placement, spec=replace(placement.spec, copies=2))
    await manager.store.commit(
        [PutObject(replace(two_replicas, version=manager.store.view().get(VolumePlacement, placement.id).version))]
    )  # type: ignore[union-attr]
    (message,) = await replica_findings(manager, age + 1)
    assert message.startswith("volume shop_data has 1 of 2 replicas: no other node is eligible for a replica: ")
    assert "not ready: host5" in message


async def test_primary_change_emits_a_volume_event(manager: Api) -> None:
    await add_replicated_volume(manager)
    (placement,) = manager.store.view().all(VolumePlacement)
    (event,) = events_for_store_change(ObjectChange(placement, replace(placement, primary="node2", epoch=3)))
    attributes = {"name": "shop_data", "home.new": "node2", "home.old": "node1"}
    assert (event["Type"], event["Action"], event["Actor"]["Attributes"]) == ("volume", "update", attributes)
    assert [*events_for_store_change(ObjectChange(placement, replace(placement, states={})))] == []
    assert [*events_for_store_change(ObjectChange(None, placement))] == []


async def add_loss(manager: Api) -> None:
    """Record that shop_data failed over from node3, which has set its data aside since."""
    (placement,) = manager.store.view().all(VolumePlacement)
    loss = VolumeLoss(at=NOW, cause="it failed", node_id="node3", node_name="host3", epoch=1, replica_taken_at=NOW)
    await manager.store.commit([PutObject(replace(placement, losses=[loss]))])


async def test_loss_is_listed_and_published_until_acknowledged(manager: Api) -> None:
    await add_replicated_volume(manager)
    (intact,) = manager.store.view().all(VolumePlacement)
    await add_loss(manager)
    (event,) = events_for_store_change(ObjectChange(intact, *manager.store.view().all(VolumePlacement)))
    assert event["Actor"]["Attributes"]["loss.taken"] == "2026-01-01T00:00:00Z"
    (listed,) = await manager.get(f"{PATH}?lost=1")
    assert [(loss["Node"], loss["Aside"]) for loss in listed["Losses"]] == [("host3", "shop_data.before-2")]
    assert (await manager.call("POST", f"{PATH}/shop_data/ack"))[0] == 204
    assert await manager.get(f"{PATH}?lost=1") == []
    assert (await manager.expect_error("POST", f"{PATH}/nothing/ack"))[0] == 404


async def test_revert_needs_a_choice_between_set_aside_volumes_unless_a_loss_decides(manager: Api) -> None:
    await add_replicated_volume(manager)
    (placement,) = manager.store.view().all(VolumePlacement)
    states = placement.states | {"node4": VolumeState(preserved_volumes=["shop_data.before-1"])}
    await manager.store.commit([PutObject(replace(placement, states=states))])
    _, message = await manager.expect_error("POST", f"{PATH}/shop_data/revert", {})
    assert "`--to shop_data.before-2 --on host3`, `--to shop_data.before-1 --on host4`" in message
    assert (await manager.expect_error("POST", f"{PATH}/shop_data/revert", {"To": "other"}))[0] == 404
    await add_loss(manager)
    for body, expected in (({}, "host3"), ({"To": "shop_data.before-1"}, "host4")):
        assert (await manager.call("POST", f"{PATH}/shop_data/revert", body))[0] == 204
        assert (await manager.get(PATH))[0]["Moving"] == expected


@pytest.mark.parametrize(
    ("copies", "constraint", "expected"),
    [
        (2, "node.labels.disk == fast", ""),
        (
            3,
            "node.labels.disk == fast",
            "only 2 can be created: the placement constraints of its services match only 3",
        ),
        (1, "node.id == node1", "no replica can be created"),
        (7, "node.id != none", "only 5 can be created: the cluster has only 6 nodes"),
        (5, "node.id != none", "the only manager. While that node is down"),
    ],
)
async def test_service_warns_if_the_nodes_cannot_provide_its_replicas(
    manager: Api, copies: int, constraint: str, expected: str
) -> None:
    await add_replicated_volume(manager)
    service = spec_with_volume("shop_db", "shop", "shop_data")
    service["TaskTemplate"]["Placement"] = {"Constraints": [constraint]}
    service["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["VolumeOptions"] = {"Labels": {"shoal.copies": str(copies)}}
    response = await manager.post("/services/create", service)
    warnings = [text for text in response.get("Warnings") or () if "copies" in text]
    assert [expected in text for text in warnings] == ([True] if expected else [])


async def test_volume_can_be_removed_cluster_wide_only_when_unused(manager: Api) -> None:
    await add_replicated_volume(manager)
    await manager.post("/services/create", spec_with_volume("shop_db", "shop", "shop_data"))
    _, message = await manager.expect_error("DELETE", f"{PATH}/shop_data")
    assert message == "volume shop_data is in use by service shop_db: remove the service first"
    assert (await manager.call("DELETE", "/services/shop_db"))[0] == 200
    assert (await manager.expect_error("DELETE", f"{PATH}/nothing"))[0] == 404
    for _ in range(2):
        assert (await manager.call("DELETE", f"{PATH}/shop_data"))[0] == 204
    (removal,) = manager.store.view().all(Volume)
    assert removal.spec == VolumeSpec(name="shop_data")


@pytest.mark.parametrize(
    ("source", "labels", "copies", "is_warned"),
    [
        ("shop_path.initdb", {}, 2, False),
        ("shop_path.initdb", {"shoal.copies": "0"}, 0, False),
        ("shop_logs", {}, 0, True),
        ("shop_logs", {"shoal.copies": "0"}, 0, False),
    ],
)
async def test_volume_next_to_a_replicated_one_follows_it_or_is_reported(manager, source, labels, copies, is_warned):
    spec = spec_with_volume("shop_db", "shop", "shop_data")
    mounts = spec["TaskTemplate"]["ContainerSpec"]["Mounts"]
    mounts[0]["VolumeOptions"] = {"Labels": {"shoal.copies": "2", "shoal.failover_after": "2m"}}
    mounts.append({"Type": "volume", "Source": source, "Target": "/other", "VolumeOptions": {"Labels": labels}})
    created = await manager.post("/services/create", spec)

    desired = desired_placement_spec(manager.store.view(), source)
    assert desired.copies == copies
    assert desired.failover_after == (120 if copies else 60) * 10**9
    assert any(f"volume {source} has no replica" in warning for warning in created["Warnings"]) == is_warned


async def test_list_shows_the_state_of_the_primary(manager: Api) -> None:
    await add_replicated_volume(manager)

    [volume] = await manager.get(PATH)

    assert (volume["HomeID"], volume["HomeState"]) == ("node1", "ready")
