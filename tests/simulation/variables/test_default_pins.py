"""Tests that a Swarm service that is created with one replica stays with its volume."""

import json

import pytest
from msgspec.structs import replace

from common.model import Node, Service, Task, TaskState
from common.model.volume_copy import VolumeCopy
from common.protocol import volume_locations
from manager.state.tasks.slots import should_task_run
from manager.state.volumes.volumes import find_volume_placement
from manager.store.base import PutObject
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

MOUNT = "source=shop_data,target=/data"
SETTLE_TIME = 60  # seconds


def create(laptop: Checkout, options: str = "", mount: str = MOUNT) -> None:
    laptop.shoal(f"service create -d --name shop_db --mount {mount} {options} db")
    laptop.cluster.wait(SETTLE_TIME)


def find_nodes(laptop: Checkout, name: str = "db") -> dict[int, str]:
    """Return the ready node on which each slot runs."""
    view = laptop.cluster.world.view
    tasks = view.find(Task, "service", laptop.service(name)["ID"])
    running = (task for task in tasks if should_task_run(task) and task.status.state is TaskState.RUNNING)
    return {task.slot: task.node_id for task in running if view.get(Node, task.node_id).status.state == "ready"}


def report(laptop: Checkout, node_id: str, **fields: object) -> None:
    world = laptop.cluster.world
    node = world.view.get(Node, node_id)
    world.commit(PutObject(replace(node, description=replace(node.description, **fields))))


def lose_first_slot(laptop: Checkout) -> str:
    """Take the slot's node down after it has reported data, and return its ID."""
    node_id = find_nodes(laptop)[1]
    report(laptop, node_id, volumes=["shop_data"], volume_copies={"shop_data": [VolumeCopy(lineage="a", epoch=1)]})
    laptop.cluster.world.disconnect(node_id, 2 * SETTLE_TIME)
    return node_id


def test_service_waits_for_its_node_until_the_cluster_allows_any(laptop: Checkout) -> None:
    create(laptop)
    lose_first_slot(laptop)
    assert find_nodes(laptop) == {}
    assert "volume shop_data is on node" in laptop.shoal("service ps --no-trunc shop_db")

    laptop.shoal("swarm update --volumes any")
    laptop.cluster.wait(SETTLE_TIME)
    assert find_nodes(laptop).keys() == {1}


def test_service_waits_for_a_choice_after_its_node_is_removed(laptop: Checkout) -> None:
    create(laptop)
    lost = lose_first_slot(laptop)
    assert "`shoal volume choose shop_data " in laptop.shoal(f"node rm {lost}", code=1)
    laptop.shoal(f"node rm --yes {lost}")
    laptop.cluster.wait(SETTLE_TIME)
    assert find_nodes(laptop) == {}

    other = next(node for node in laptop.cluster.nodes if node != lost)
    laptop.shoal(f"volume choose shop_data {other} --empty")
    laptop.cluster.wait(SETTLE_TIME)
    assert find_nodes(laptop) == {1: other}


def test_added_replicas_spread_and_leave_first(laptop: Checkout) -> None:
    create(laptop)
    primary = find_nodes(laptop)[1]
    assert "concurrently" not in laptop.shoal("service scale -d shop_db=3")
    laptop.cluster.wait(SETTLE_TIME)
    assert find_nodes(laptop)[1] == primary
    assert len(set(find_nodes(laptop).values())) == 3

    lose_first_slot(laptop)
    assert find_nodes(laptop).keys() == {2, 3}
    laptop.shoal("service scale -d shop_db=1")
    laptop.cluster.wait(SETTLE_TIME)
    assert find_nodes(laptop) == {}


def test_drain_moves_the_volume_with_the_first_slot_only(laptop: Checkout) -> None:
    create(laptop)
    old = find_nodes(laptop)[1]
    laptop.shoal(f"node update --availability drain {old}")
    laptop.cluster.wait(SETTLE_TIME)
    assert find_nodes(laptop)[1] == find_volume_placement(laptop.cluster.world.view, "shop_data").primary != old

    laptop.shoal(f"node update --availability active {old}")
    laptop.shoal("service scale -d shop_db=3")
    laptop.cluster.wait(SETTLE_TIME)
    assert old in find_nodes(laptop).values()


def test_added_replica_does_not_wait_for_its_node(laptop: Checkout) -> None:
    create(laptop)
    laptop.shoal("service scale -d shop_db=2")
    laptop.cluster.wait(SETTLE_TIME)
    laptop.cluster.world.disconnect(find_nodes(laptop)[2], 2 * SETTLE_TIME)
    assert find_nodes(laptop).keys() == {1, 2}


def test_service_that_was_created_with_more_replicas_is_never_pinned(laptop: Checkout) -> None:
    create(laptop, "--replicas 2")
    laptop.shoal("service scale -d shop_db=1")
    laptop.cluster.wait(SETTLE_TIME)
    assert find_volume_placement(laptop.cluster.world.view, "shop_data") is None


def test_update_does_not_pin_a_service_of_an_earlier_release(laptop: Checkout) -> None:
    laptop.shoal("service create -d --name shop_db db")
    world = laptop.cluster.world
    (service,) = world.view.find(Service, "name", "shop_db")
    world.commit(PutObject(replace(service, pins_first_slot=False)))
    laptop.shoal(f"service update -d --mount-add {MOUNT} shop_db")
    laptop.cluster.wait(SETTLE_TIME)
    lose_first_slot(laptop)
    assert find_nodes(laptop).keys() == {1}


@pytest.mark.parametrize(
    "options", ["volume-opt=type=nfs,volume-opt=device=:/export", "volume-label=shoal.empty=allowed"]
)
def test_network_share_and_cache_pin_nothing(laptop: Checkout, options: str) -> None:
    create(laptop, mount=f"{MOUNT},{options}")
    lose_first_slot(laptop)
    assert find_nodes(laptop).keys() == {1}


@pytest.mark.parametrize("fingerprints", [{}, {"shop_data": "nfs"}], ids=["own data", "created with options"])
def test_volume_that_every_node_already_has_pins_nothing(laptop: Checkout, fingerprints: dict[str, str]) -> None:
    copies = {"shop_data": [VolumeCopy(empty=bool(fingerprints))]}
    for node_id in laptop.cluster.nodes:
        report(laptop, node_id, volumes=["shop_data"], volume_copies=copies, volume_fingerprints=fingerprints)
    create(laptop)
    assert find_nodes(laptop).keys() == {1}
    assert find_volume_placement(laptop.cluster.world.view, "shop_data") is None


def test_declared_start_first_is_still_accepted(laptop: Checkout) -> None:
    create(laptop, "--update-order start-first")
    before = find_nodes(laptop)
    laptop.shoal("service update -d --force shop_db")
    laptop.cluster.wait(SETTLE_TIME)
    assert find_nodes(laptop) == before


def test_stack_that_returns_with_more_replicas_spreads(laptop: Checkout) -> None:
    text = "services: {db: {image: db, volumes: ['data:/data'], deploy: {replicas: %d}}}\nvolumes: {data: {}}"
    for count in (1, 3):
        (laptop.directory / "stack.yaml").write_text(text % count)
        laptop.shoal("stack deploy -c stack.yaml shop")
        laptop.cluster.wait(SETTLE_TIME)
        assert len(set(find_nodes(laptop).values())) == count
        laptop.shoal("stack rm shop")
        laptop.cluster.wait(SETTLE_TIME)


def test_service_keeps_the_settings_of_a_volume_whose_stack_is_down(laptop: Checkout) -> None:
    volumes = "volumes: {data: {x-shoal: {copies: 1}}}"
    laptop.write({"compose.yaml": f"services: {{db: {{image: db, volumes: ['data:/data']}}}}\n{volumes}"})
    laptop.shoal("up --wait")
    laptop.shoal("down")
    laptop.cluster.wait(SETTLE_TIME)
    create(laptop)
    assert find_volume_placement(laptop.cluster.world.view, "shop_data").spec.copies == 1


def test_down_with_volumes_ends_the_wait_for_a_removed_node(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {db: {image: db, volumes: ['data:/data']}}\nvolumes: {data: {}}"})
    laptop.shoal("up --wait")
    laptop.shoal(f"node rm --yes {lose_first_slot(laptop)}")
    assert "shoal volume choose shop_data" in laptop.shoal("up --wait --wait-timeout 5", code=1)

    laptop.shoal("down -v")
    laptop.cluster.wait(SETTLE_TIME)
    laptop.shoal("up --wait")
    assert find_nodes(laptop).keys() == {1}


def test_services_that_are_constrained_to_different_nodes_keep_their_own_volumes(laptop: Checkout) -> None:
    nodes = dict(zip(("db", "other"), laptop.cluster.nodes, strict=False))

    def create_on_its_node(key: str) -> None:
        options = f"--mount {MOUNT} --constraint node.id=={nodes[key]}"
        laptop.shoal(f"service create -d --name shop_{key} {options} db")

    def check_and_remove() -> None:
        laptop.cluster.wait(SETTLE_TIME)
        assert {key: find_nodes(laptop, key).get(1) for key in nodes} == nodes
        assert find_volume_placement(laptop.cluster.world.view, "shop_data").primary == nodes["db"]
        laptop.shoal("service rm shop_db shop_other")
        laptop.cluster.wait(SETTLE_TIME)

    services = {
        key: {"image": "db", "volumes": ["data:/data"], "deploy": {"placement": {"constraints": [f"node.id=={node}"]}}}
        for key, node in nodes.items()
    }
    (laptop.directory / "stack.yaml").write_text(json.dumps({"services": services, "volumes": {"data": {}}}))
    laptop.shoal("stack deploy -c stack.yaml shop")
    check_and_remove()

    for key in ("other", "db"):  # Docker's client creates them in any order
        create_on_its_node(key)
        laptop.cluster.wait(SETTLE_TIME)
    check_and_remove()


@pytest.mark.parametrize("replicas", [2, 3])
def test_drain_does_not_replace_the_volume_of_an_added_replica(laptop: Checkout, replicas: int) -> None:
    create(laptop, "--replicas-max-per-node 1")
    laptop.shoal(f"service scale -d shop_db={replicas}")
    laptop.cluster.wait(SETTLE_TIME)
    added = find_nodes(laptop)
    old = added.pop(1)

    for availability in ("drain", "active"):
        laptop.shoal(f"node update --availability {availability} {old}")
        laptop.cluster.wait(SETTLE_TIME)
    primary = find_volume_placement(laptop.cluster.world.view, "shop_data").primary
    assert primary not in added.values()
    assert find_nodes(laptop) == {1: primary, **added}


def test_drain_does_not_replace_the_volume_of_a_constrained_service(laptop: Checkout) -> None:
    create(laptop)
    old = find_nodes(laptop)[1]
    for node in set(laptop.cluster.nodes) - {old}:
        laptop.shoal(f"service create -d --name shop_{node} --mount {MOUNT} --constraint node.id=={node} db")
    laptop.cluster.wait(SETTLE_TIME)

    laptop.shoal(f"node update --availability drain {old}")
    laptop.cluster.wait(SETTLE_TIME)
    assert find_volume_placement(laptop.cluster.world.view, "shop_data").primary == old


def test_status_names_the_removal_of_a_lost_volume_that_no_service_mounts(laptop: Checkout) -> None:
    create(laptop)
    laptop.shoal(f"node rm --yes {lose_first_slot(laptop)}")
    laptop.shoal("service rm shop_db")
    laptop.cluster.wait(SETTLE_TIME)
    status = " ".join(laptop.shoal("status", code=1).split())
    assert "its tasks wait" not in status
    assert "`shoal volume rm --cluster shop_data`" in status

    laptop.shoal("volume rm --cluster shop_data")
    laptop.cluster.wait(SETTLE_TIME)
    assert "shop_data" not in laptop.shoal("status")


@pytest.mark.parametrize("is_adopted", [False, True], ids=["removed service", "stack that is down"])
def test_default_pin_of_a_removed_service_refuses_no_container(laptop: Checkout, is_adopted: bool) -> None:
    create(laptop)
    primary = find_nodes(laptop)[1]
    report(laptop, primary, volumes=["shop_data"], volume_copies={"shop_data": [VolumeCopy(lineage="a", epoch=1)]})
    laptop.shoal("service rm shop_db")
    if is_adopted:
        laptop.write({"compose.yaml": "services: {db: {image: db, volumes: ['data:/data']}}\nvolumes: {data: {}}"})
        laptop.shoal("up --wait")
        laptop.shoal("down")
    laptop.cluster.wait(SETTLE_TIME)

    other = next(node for node in laptop.cluster.nodes if node != primary)
    remote = laptop.cluster.post(volume_locations.PATH, {"node_id": other, "volumes": ["shop_data"]})
    assert bool(remote) is is_adopted
