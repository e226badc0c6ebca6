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
from manager.state.health import assess_health
from manager.state.specs import task_spec
from manager.store.base import Delete, Put
from tests.simulation.cluster import Simulation, template
from tests.simulation.volumes import SimulatedVolume, volume_service_spec

NODES = ("node0", "node1", "node2")


@pytest.fixture
def cluster() -> Simulation:
    made = Simulation()
    for name in NODES:
        made.add_node(name)
    return made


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
    present = cluster.view.get(Task, task.id) or task
    status = TaskStatus(state=TaskState.RUNNING, timestamp=cluster.now, healthy=healthy)
    cluster.commit(Put(replace(present, status=status)))
    cluster.settle()


def report_volumes(cluster: Simulation) -> dict[int, str]:
    """Make each node report the volumes of its tasks, and return the node of each slot."""
    homes = {task.slot: task.node_id for task in cluster.running("db")}
    for name in NODES:
        if node := cluster.view.get(Node, name):
            had = node.description.volumes or []
            own = [f"data-{slot}" for slot, home in homes.items() if home == name]
            cluster.commit(Put(replace(node, description=replace(node.description, volumes=[*{*had, *own}]))))
    return homes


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
    homes = report_volumes(cluster)
    scale(cluster, 0)
    cluster.work()
    scale(cluster, 5)
    assert slots(cluster) == [1, 2, 3]
    cluster.work()
    assert {slot: homes[slot] for slot in (1, 2, 3)} == homes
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
    homes = report_volumes(cluster)
    assert {*homes.values()} == {*NODES}

    before = cluster.service("db").spec
    container = replace(before.task_template.container_spec or ContainerSpec(), image="db:2")
    cluster.update("db", replace(before, task_template=replace(before.task_template, container_spec=container)))
    cluster.advance(60)
    assert {task.slot: task.node_id for task in cluster.running("db")} == homes

    scale(cluster, 1)
    cluster.work()
    assert slots(cluster)[-1] == 1, "the highest slots are removed, regardless of their nodes"
    scale(cluster, 3)
    cluster.work()
    assert {task.slot: task.node_id for task in cluster.running("db")} == homes

    cluster.set_node(homes[2], state="down")
    cluster.advance(60)
    assert sorted(task.slot for task in cluster.running("db") if task.node_id != homes[2]) == [1, 3]
    cluster.set_node(homes[2], state="ready")
    cluster.advance(60)
    assert {task.slot: task.node_id for task in cluster.running("db")} == homes

    cluster.set_node(homes[2], state="down")
    cluster.advance(60)
    gone = cluster.view.get(Node, homes[2])
    assert gone is not None
    cluster.commit(Delete(gone))
    cluster.advance(60)
    after = {task.slot: task.node_id for task in cluster.running("db")}
    assert (after[1], after[3]) == (homes[1], homes[3])
    assert after[2] in {homes[1], homes[3]}


@pytest.mark.parametrize("spare", [True, False])
def test_member_is_reprovisioned_with_empty_volume_if_its_node_is_down(cluster: Simulation, spare: bool) -> None:
    """This requires a spare node. Without one, the original node is still the primary when it returns."""
    if spare:
        cluster.add_node("node3")
    wanted = volume_service_spec(volume="data-{{.Task.Slot}}", count=3, after="30s", reprovision="on")
    task = replace(wanted.task_template, placement=Placement(max_replicas=1))
    cluster.create("db", replace(wanted, task_template=task))
    cluster.work()
    homes = report_volumes(cluster)
    cluster.set_node(homes[2], state="down")
    cluster.advance(29)
    [waiting] = [task for task in cluster.tasks("db") if not task.node_id]
    said = f"on node {homes[2]}, which is down, and will fail over to an empty volume after 30s"
    assert (said if spare else "max replicas per node") in waiting.status.err
    cluster.advance(2)
    [home] = cluster.view.find(VolumePlacement, "name", "data-2")
    assert (home.released, home.epoch) == ((False, 2) if spare else (True, 1))
    assert homes[2] in {home.primary, *home.states}, "the original node must still receive the placement"
    cluster.set_node(homes[2], state="ready")
    cluster.advance(60)
    after = {task.slot: task.node_id for task in cluster.running("db")}
    assert after == homes | ({2: home.primary} if spare else {})
    [home] = cluster.view.find(VolumePlacement, "name", "data-2")
    assert (home.released, home.primary) == (False, after[2])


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
    homes = report_volumes(cluster)
    cluster.set_node(homes[2], state="down")
    cluster.advance(30)
    update_image(cluster)
    cluster.advance(600)
    assert {slot: running_images(cluster)[slot] for slot in (1, 3)} == {1: "db:1", 3: "db:1"}
    now = assess_health(cluster.view, cluster.service("db"))
    said = f"waiting for db.2 to be healthy: no suitable node (volume data-2 is on node {homes[2]}, which is down"
    assert (now.state, now.reason[: len(said)]) == ("troubled", said)
    [first] = [task for task in cluster.running("db") if task.slot == 1]
    assert said in task_status_message(cluster.view, first)

    cluster.set_node(homes[2], state="ready")
    cluster.advance(60)
    assert running_images(cluster) == {1: "db:2", 2: "db:2", 3: "db:2"}
    assert assess_health(cluster.view, cluster.service("db")).state == "well"


def test_update_replaces_unhealthy_replica_first(cluster: Simulation) -> None:
    """The update may be what fixes the replica."""
    cluster.create("db", spec(one_by_one=True))
    cluster.work()
    [sick] = [task for task in cluster.running("db") if task.slot == 2]
    report_health(cluster, sick, healthy=False)
    update_image(cluster)
    assert [
        task.slot for task in cluster.tasks("db") if task.id not in {sick.id} and task.status.state != "running"
    ] == [2]
    cluster.advance(60)
    assert running_images(cluster) == {1: "db:2", 2: "db:2", 3: "db:2"}


def test_replicas_leave_drained_nodes_one_at_a_time(cluster: Simulation) -> None:
    for name in ("spare0", "spare1"):
        cluster.add_node(name)
    task = replace(template(), placement=Placement(max_replicas=1))
    cluster.create("db", spec(one_by_one=True, task_template=task))
    cluster.work()
    at = {task.slot: task.node_id for task in cluster.running("db")}
    [last] = [task for task in cluster.running("db") if task.slot == 3]
    report_health(cluster, last, healthy=False)
    for slot in (1, 2):
        cluster.set_node(at[slot], availability="drain")
    cluster.advance(60)
    assert {task.slot: task.node_id for task in cluster.running("db")} == at, (
        "no replica may move while another is unhealthy"
    )
    [first] = [task for task in cluster.running("db") if task.slot == 1]
    assert task_status_message(cluster.view, first) == "waiting for db.3 to be healthy: health check is failing"

    report_health(cluster, last, healthy=True)
    left = [task for task in cluster.tasks("db") if task.desired_state is TaskState.SHUTDOWN]
    assert [task.slot for task in left] == [1], "the other replicas must wait for the first"
    cluster.advance(60)
    after = {task.slot: task.node_id for task in cluster.running("db")}
    assert after[3] == at[3]
    assert not {after[1], after[2]} & {at[1], at[2]}


def test_volumes_leave_drained_node_only_while_other_members_are_healthy(cluster: Simulation) -> None:
    for name in ("spare0", "spare1"):
        cluster.add_node(name)
    wanted = volume_service_spec(volume="data-{{.Task.Slot}}", count=3)
    task = replace(wanted.task_template, placement=Placement(max_replicas=1))
    cluster.create("db", replace(wanted, task_template=task, one_by_one=True))
    cluster.work()
    volumes = [SimulatedVolume(cluster, f"data-{slot}") for slot in (1, 2, 3)]

    def run_rounds(rounds: int) -> None:
        for _ in range(rounds):
            for volume in volumes:
                volume.work()
            ended = 3 - len(cluster.running("db"))
            assert ended <= 1, "members must stop one at a time"
            cluster.advance(5)

    run_rounds(3)
    at = [volume.home.primary for volume in volumes]
    [last] = [task for task in cluster.running("db") if task.slot == 3]
    report_health(cluster, last, healthy=False)
    for name in at[:2]:
        cluster.set_node(name, availability="drain")
    run_rounds(20)
    assert [volume.home.primary for volume in volumes] == at
    assert [volume.home.closed for volume in volumes] == [False] * 3
    report_health(cluster, last, healthy=True)
    run_rounds(30)
    assert [volume.home.primary in ("spare0", "spare1") for volume in volumes] == [True, True, False]
