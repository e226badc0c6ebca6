"""Tests replicas that start in order and stop in reverse, and slots that keep their volumes."""

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import (
    ContainerSpec,
    Node,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    VolumePlacement,
)
from common.model.service import Placement, Replicated
from common.model.shared import Mount
from manager.api.task_messages import task_status_message
from manager.state.services.health import assess_health
from manager.state.tasks.slots import is_waiting_for_node
from manager.state.tasks.specs import task_spec
from manager.store.base import DeleteObject, PutObject
from tests.simulation.cluster import Simulation, template
from tests.simulation.volumes import SimulatedVolume, volume_service_spec

NODES = ("node0", "node1", "node2")


@pytest.fixture
def cluster() -> Simulation:
    sim = Simulation()
    for name in NODES:
        sim.add_node(name)
    return sim


def spec(count: int = 3, volume: str = "", **fields: object) -> ServiceSpec:
    task = template()
    if volume:
        task = TaskSpec(
            container_spec=ContainerSpec(image="db:1", mounts=[Mount(type="volume", source=volume, target="/d")])
        )
    mode = ServiceMode(replicated=Replicated(replicas=count))
    return replace(ServiceSpec(name="db", labels={COMPOSE_MODE_LABEL: ""}, task_template=task, mode=mode), **fields)


def scale(cluster: Simulation, count: int) -> None:
    cluster.update("db", replace(cluster.service("db").spec, mode=ServiceMode(replicated=Replicated(replicas=count))))


def slots(cluster: Simulation) -> list[int]:
    return [task.slot for task in cluster.tasks("db")]


def bring_up(cluster: Simulation, slot: int) -> Task:
    """Advance the slot's task as far as its worker can."""
    [task] = [task for task in cluster.tasks("db") if task.slot == slot]
    while cluster.step(task):
        cluster.settle()
        task = cluster.view.get(Task, task.id) or task
    return task


def report_health(cluster: Simulation, task: Task, *, healthy: bool) -> None:
    current = cluster.view.get(Task, task.id) or task
    status = TaskStatus(state=TaskState.RUNNING, timestamp=cluster.now, healthy=healthy)
    cluster.commit(PutObject(replace(current, status=status)))
    cluster.settle()


def report_volumes(cluster: Simulation) -> dict[int, str]:
    """Make each node report the volumes of its tasks, and return the node of each slot."""
    slot_nodes = {task.slot: task.node_id for task in cluster.running("db")}
    for name in NODES:
        if node := cluster.view.get(Node, name):
            existing = node.description.volumes or []
            mounted = [f"data-{slot}" for slot, node_id in slot_nodes.items() if node_id == name]
            cluster.commit(
                PutObject(replace(node, description=replace(node.description, volumes=[*{*existing, *mounted}])))
            )
    return slot_nodes


def test_replica_starts_only_after_earlier_slots_are_healthy(cluster: Simulation) -> None:
    cluster.create("db", spec(one_by_one=True))
    assert slots(cluster) == [1]
    first = bring_up(cluster, 1)
    assert slots(cluster) == [1, 2]
    second = bring_up(cluster, 2)
    assert (first.slot, second.slot, slots(cluster)) == (1, 2, [1, 2, 3])
    bring_up(cluster, 3)
    report_health(cluster, second, healthy=False)
    scale(cluster, 5)
    assert slots(cluster) == [1, 2, 3]
    report_health(cluster, second, healthy=True)
    assert slots(cluster) == [1, 2, 3, 4]


def test_replicas_stop_in_reverse_order(cluster: Simulation) -> None:
    cluster.create("db", spec(one_by_one=True))
    cluster.work()
    scale(cluster, 0)
    for slot in (3, 2, 1):
        assert [task.slot for task in cluster.tasks("db") if task.desired_state is TaskState.REMOVE] == [slot]
        bring_up(cluster, slot)
    assert slots(cluster) == []


def test_replicas_with_existing_volumes_start_together(cluster: Simulation) -> None:
    """A database may only become healthy once a majority of its members are running."""
    cluster.create("db", spec(volume="data-{{.Task.Slot}}", one_by_one=True))
    assert slots(cluster) == [1]
    cluster.work()
    slot_nodes = report_volumes(cluster)
    scale(cluster, 0)
    cluster.work()
    scale(cluster, 5)
    assert slots(cluster) == [1, 2, 3]
    cluster.work()
    assert {task.slot: task.node_id for task in cluster.running("db") if task.slot <= 3} == slot_nodes
    assert slots(cluster) == [1, 2, 3, 4, 5]


def test_down_node_does_not_block_ordered_shutdown(cluster: Simulation) -> None:
    cluster.create("db", spec(one_by_one=True))
    cluster.work()
    [last] = [task for task in cluster.tasks("db") if task.slot == 3]
    scale(cluster, 0)
    cluster.set_node(last.node_id, state="down")
    cluster.settle()
    cluster.work()
    assert slots(cluster) == []


def test_slot_stays_on_the_node_with_its_volume(cluster: Simulation) -> None:
    """The binding survives an update, scaling and a node outage. Only removing the node moves the slot."""
    cluster.create("db", spec(volume="data-{{.Task.Slot}}"))
    cluster.work()
    slot_nodes = report_volumes(cluster)
    assert {*slot_nodes.values()} == {*NODES}

    before = cluster.service("db").spec
    container = replace(before.task_template.container_spec or ContainerSpec(), image="db:2")
    cluster.update("db", replace(before, task_template=replace(before.task_template, container_spec=container)))
    cluster.advance(60)
    assert {task.slot: task.node_id for task in cluster.running("db")} == slot_nodes

    scale(cluster, 1)
    cluster.work()
    assert slots(cluster)[-1] == 1, "the highest slots are removed, regardless of their nodes"
    scale(cluster, 3)
    cluster.work()
    assert {task.slot: task.node_id for task in cluster.running("db")} == slot_nodes

    cluster.set_node(slot_nodes[2], state="down")
    cluster.advance(60)
    assert sorted(task.slot for task in cluster.running("db") if task.node_id != slot_nodes[2]) == [1, 3]
    cluster.set_node(slot_nodes[2], state="ready")
    cluster.advance(60)
    assert {task.slot: task.node_id for task in cluster.running("db")} == slot_nodes

    cluster.set_node(slot_nodes[2], state="down")
    cluster.advance(60)
    removed_node = cluster.view.get(Node, slot_nodes[2])
    assert removed_node is not None
    cluster.commit(DeleteObject(removed_node))
    cluster.advance(60)
    after = {task.slot: task.node_id for task in cluster.running("db")}
    assert (after[1], after[3]) == (slot_nodes[1], slot_nodes[3])
    assert after[2] in {slot_nodes[1], slot_nodes[3]}


@pytest.mark.parametrize("spare", [True, False])
def test_member_is_reprovisioned_with_empty_volume_if_its_node_is_down(cluster: Simulation, spare: bool) -> None:
    """This requires a spare node. Without one, the original node is still the primary when it returns."""
    if spare:
        cluster.add_node("node3")
    service_spec = volume_service_spec(volume="data-{{.Task.Slot}}", count=3, after="30s", anew="on")
    task = replace(service_spec.task_template, placement=Placement(max_replicas=1))
    cluster.create("db", replace(service_spec, task_template=task))
    cluster.work()
    slot_nodes = report_volumes(cluster)
    cluster.set_node(slot_nodes[2], state="down")
    cluster.advance(29)
    [waiting] = [task for task in cluster.tasks("db") if is_waiting_for_node(task)]
    expected = f"on node {slot_nodes[2]}, which is down, and will fail over to an empty volume after 30s"
    assert expected in waiting.node_wait_reason
    cluster.advance(2)
    [placement] = cluster.view.find(VolumePlacement, "name", "data-2")
    assert (placement.released, placement.epoch) == ((False, 2) if spare else (True, 1))
    assert slot_nodes[2] in {placement.primary, *placement.states}, "the original node must still receive the placement"
    cluster.set_node(slot_nodes[2], state="ready")
    cluster.advance(60)
    after = {task.slot: task.node_id for task in cluster.running("db")}
    assert after == slot_nodes | ({2: placement.primary} if spare else {})
    [placement] = cluster.view.find(VolumePlacement, "name", "data-2")
    assert (placement.released, placement.primary) == (False, after[2])


def update_image(cluster: Simulation) -> None:
    before = cluster.service("db").spec
    container = replace(before.task_template.container_spec or ContainerSpec(), image="db:2")
    cluster.update("db", replace(before, task_template=replace(before.task_template, container_spec=container)))


def running_images(cluster: Simulation) -> dict[int, str]:
    """Return the image of each running replica, by slot."""
    specs = {task.slot: task_spec(cluster.view, task) for task in cluster.running("db")}
    return {slot: spec.container_spec.image for slot, spec in specs.items() if spec and spec.container_spec}


def test_update_waits_while_another_replica_is_unhealthy(cluster: Simulation) -> None:
    cluster.create("db", spec(volume="data-{{.Task.Slot}}", one_by_one=True))
    cluster.work()
    slot_nodes = report_volumes(cluster)
    cluster.set_node(slot_nodes[2], state="down")
    cluster.advance(30)
    update_image(cluster)
    cluster.advance(600)
    assert {slot: running_images(cluster)[slot] for slot in (1, 3)} == {1: "db:1", 3: "db:1"}
    health = assess_health(cluster.view, cluster.service("db"))
    expected = (
        f"waiting for db.2 to be healthy: no suitable node (volume data-2 is on node {slot_nodes[2]}, which is down"
    )
    assert (health.state, health.reason[: len(expected)]) == ("troubled", expected)
    [first] = [task for task in cluster.running("db") if task.slot == 1]
    assert expected in task_status_message(cluster.view, first)

    cluster.set_node(slot_nodes[2], state="ready")
    cluster.advance(60)
    assert running_images(cluster) == {1: "db:2", 2: "db:2", 3: "db:2"}
    assert assess_health(cluster.view, cluster.service("db")).state == "well"


def test_update_replaces_unhealthy_replica_first(cluster: Simulation) -> None:
    """The update may be what fixes the replica."""
    cluster.create("db", spec(one_by_one=True))
    cluster.work()
    [unhealthy] = [task for task in cluster.running("db") if task.slot == 2]
    report_health(cluster, unhealthy, healthy=False)
    update_image(cluster)
    assert [
        task.slot for task in cluster.tasks("db") if task.id not in {unhealthy.id} and task.status.state != "running"
    ] == [2]
    cluster.advance(60)
    assert running_images(cluster) == {1: "db:2", 2: "db:2", 3: "db:2"}


def test_replicas_leave_drained_nodes_one_at_a_time(cluster: Simulation) -> None:
    for name in ("spare0", "spare1"):
        cluster.add_node(name)
    task = replace(template(), placement=Placement(max_replicas=1))
    cluster.create("db", spec(one_by_one=True, task_template=task))
    cluster.work()
    initial_nodes = {task.slot: task.node_id for task in cluster.running("db")}
    [last] = [task for task in cluster.running("db") if task.slot == 3]
    report_health(cluster, last, healthy=False)
    for slot in (1, 2):
        cluster.set_node(initial_nodes[slot], availability="drain")
    cluster.advance(60)
    assert {task.slot: task.node_id for task in cluster.running("db")} == initial_nodes, (
        "no replica may move while another is unhealthy"
    )
    [first] = [task for task in cluster.running("db") if task.slot == 1]
    assert task_status_message(cluster.view, first) == "waiting for db.3 to be healthy: health check is failing"

    report_health(cluster, last, healthy=True)
    stopping = [task for task in cluster.tasks("db") if task.desired_state is TaskState.SHUTDOWN]
    assert [task.slot for task in stopping] == [1], "the other replicas must wait for the first"
    cluster.advance(60)
    after = {task.slot: task.node_id for task in cluster.running("db")}
    assert after[3] == initial_nodes[3]
    assert not {after[1], after[2]} & {initial_nodes[1], initial_nodes[2]}


def test_volumes_leave_drained_node_only_while_other_members_are_healthy(cluster: Simulation) -> None:
    for name in ("spare0", "spare1"):
        cluster.add_node(name)
    service_spec = volume_service_spec(volume="data-{{.Task.Slot}}", count=3)
    task = replace(service_spec.task_template, placement=Placement(max_replicas=1))
    cluster.create("db", replace(service_spec, task_template=task, one_by_one=True))
    cluster.work()
    volumes = [SimulatedVolume(cluster, f"data-{slot}") for slot in (1, 2, 3)]

    def run_rounds(rounds: int) -> None:
        for _ in range(rounds):
            for volume in volumes:
                volume.run_round()
            stopped = 3 - len(cluster.running("db"))
            assert stopped <= 1, "members must stop one at a time"
            cluster.advance(5)

    run_rounds(3)
    initial_nodes = [volume.placement.primary for volume in volumes]
    [last] = [task for task in cluster.running("db") if task.slot == 3]
    report_health(cluster, last, healthy=False)
    for name in initial_nodes[:2]:
        cluster.set_node(name, availability="drain")
    run_rounds(20)
    assert [volume.placement.primary for volume in volumes] == initial_nodes
    assert [volume.placement.closed for volume in volumes] == [False] * 3
    report_health(cluster, last, healthy=True)
    run_rounds(30)
    assert [volume.placement.primary in ("spare0", "spare1") for volume in volumes] == [True, True, False]
