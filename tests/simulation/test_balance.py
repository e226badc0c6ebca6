"""Running tasks move to nodes that have come, a few at a time, and then all is at rest."""

from collections import Counter
from collections.abc import Callable
from random import Random

import pytest
from msgspec.structs import replace

from common.model import (
    SECOND,
    Cluster,
    ContainerSpec,
    EndpointSpec,
    PortConfig,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskState,
    UpdateConfig,
)
from common.model.service import (
    Placement,
    PlacementPreference,
    Replicated,
    Reservation,
    ResourceRequirements,
    SpreadOver,
)
from common.model.shared import Mount
from manager.loops.all import all_loops
from manager.loops.balance import AT_ONCE, STEADY
from manager.loops.workqueue import WorkQueue
from manager.scheduler.balance import moves
from manager.scheduler.usage import Usage
from manager.store.base import Put
from tests.simulation.cluster import Simulation, template


def service(name: str = "web", replicas: int = 6, parallelism: int = 2, **fields: object) -> ServiceSpec:
    return replace(
        ServiceSpec(
            name=name,
            task_template=template(),
            mode=ServiceMode(replicated=Replicated(replicas=replicas)),
            update_config=UpdateConfig(monitor=SECOND, parallelism=parallelism),
        ),
        **fields,
    )


def cluster_of(sim: Simulation) -> Cluster:
    return next(iter(sim.view.all(Cluster)))


def rebalance(sim: Simulation) -> None:
    sim.commit(Put(replace(cluster_of(sim), rebalancing=sim.now)))


def spread(sim: Simulation) -> list[int]:
    """How many tasks run on each node that has some."""
    tasks = (task for task in sim.view.all(Task) if task.desired_state is TaskState.RUNNING)
    return sorted(Counter(task.node_id for task in tasks if task.status.state is TaskState.RUNNING).values())


def moving(sim: Simulation) -> list[Task]:
    """New tasks whose predecessor serves still."""
    found = ((task, sim.view.get(Task, task.replaces)) for task in sim.view.all(Task) if task.replaces)
    return [task for task, old in found if old and old.desired_state is TaskState.RUNNING]


def watch(sim: Simulation, look: Callable[[], None]) -> None:
    """Look at the state after each step of anybody's."""
    commit = sim.commit

    def watched(*changes: object) -> None:
        commit(*changes)  # type: ignore[arg-type]
        look()

    sim.commit = watched  # type: ignore[method-assign]


def until_rest(sim: Simulation, seconds: int = 600) -> None:
    for _ in range(seconds):
        if cluster_of(sim).rebalancing is None:
            break
        sim.advance(1)
    assert cluster_of(sim).rebalancing is None
    before = {task.id: task.desired_state for task in sim.view.all(Task)}
    rebalance(sim)
    sim.advance(60)
    assert {task.id: task.desired_state for task in sim.view.all(Task)} == before, "no task moves to and fro"


@pytest.fixture
def sim() -> Simulation:
    made = Simulation()
    for node in ("node0", "node1"):
        made.add_node(node)
    return made


def test_tasks_move_to_a_new_node_while_all_replicas_serve(sim: Simulation) -> None:
    sim.create("web", service())
    sim.advance(5)
    sim.add_node("node2")
    sim.advance(60)
    assert spread(sim) == [3, 3], "nobody asked for more"
    planned = moves(sim.view, Usage().all(sim.view), 1000)
    assert [move.node_id for move in planned] == ["node2", "node2"]

    most = []
    watch(sim, lambda: most.append(len(sim.running("web"))))
    rebalance(sim)
    until_rest(sim)
    assert spread(sim) == [2, 2, 2]
    assert (min(most), max(most)) == (6, 8), "no more at a time than in an update"


def test_no_task_moves_to_fill_a_node_that_the_spread_of_other_services_fills(sim: Simulation) -> None:
    sim.create("app", service("app", 2))
    sim.create("web", service("web", 9))
    sim.advance(5)
    sim.add_node("node2")
    rebalance(sim)
    until_rest(sim)
    assert spread(sim) == [3, 4, 4]
    assert [task.service_id for task in sim.view.all(Task) if task.replaces] == ["web"] * 3


def test_they_do_so_by_themselves_once_a_node_has_come_back(sim: Simulation) -> None:
    sim.commit(Put(replace(cluster_of(sim), rebalances=True)))
    sim.create("web", service())
    sim.advance(60)
    sim.set_node("node1", state="down")
    sim.advance(20)
    assert spread(sim) == [6]
    sim.set_node("node1", state="ready")
    sim.advance(STEADY.total_seconds() - 5)
    assert spread(sim) == [6]
    sim.advance(10)
    until_rest(sim)
    assert spread(sim) == [3, 3]


def test_nodes_become_equally_full_and_single_replicas_move_only_if_two_may_run(sim: Simulation) -> None:
    for number in range(8):
        config = UpdateConfig(order="start-first" if number % 2 else "stop-first")
        sim.create(f"s{number}", service(f"s{number}", 1, update_config=config))
    sim.advance(5)
    sim.add_node("node2")
    rebalance(sim)
    until_rest(sim)
    assert spread(sim) == [2, 3, 3]
    assert all(int(task.service_id[1:]) % 2 for task in sim.view.find(Task, "node", "node2"))


@pytest.mark.parametrize(
    "fields",
    [
        {"task_template": template(container_spec=ContainerSpec(image="db", mounts=[mount]))}
        for mount in (
            Mount(type="bind", source="/srv", target="/srv"),
            Mount(type="volume", source="data", target="/data"),
        )
    ]
    + [
        {"endpoint_spec": EndpointSpec(ports=[PortConfig(target_port=80, published_port=80, publish_mode="host")])},
        {"one_by_one": True},
        {"task_template": template(placement=Placement(constraints=["node.labels.disk==ssd"]))},
    ],
)
def test_what_belongs_to_its_node_stays(fields: dict[str, object]) -> None:
    sim = Simulation()
    for node in ("node0", "node1"):
        sim.add_node(node, labels={"disk": "ssd"})
    sim.create("web", service(replicas=2, **fields))
    sim.create("free", service("free", 8))
    sim.advance(30)
    sim.add_node("node2")
    sim.add_node("node3")
    rebalance(sim)
    until_rest(sim)
    assert {task.node_id for task in sim.running("web")} == {"node0", "node1"}
    assert {task.node_id for task in sim.running("free")} == {f"node{number}" for number in range(4)}


def test_a_new_task_that_fails_leaves_the_old_one_alone(sim: Simulation) -> None:
    sim.create("web", service())
    sim.advance(5)
    sim.add_node("node2")
    sim.fails = lambda task: task.node_id == "node2"
    least = []
    watch(sim, lambda: least.append(sum(task.node_id != "node2" for task in sim.running("web"))))
    rebalance(sim)
    sim.advance(60)
    assert (cluster_of(sim).rebalancing, min(least)) == (None, 6)
    assert len([task for task in sim.tasks("web") if task.replaces]) == 2, "it is tried once"


@pytest.mark.parametrize("event", ["the node is lost", "the old one's node is lost", "an update", "another leader"])
def test_whatever_happens_meanwhile_each_slot_has_its_task(sim: Simulation, event: str) -> None:
    sim.create("web", service())
    sim.advance(5)
    sim.add_node("node2")
    rebalance(sim)
    sim.settle()
    (first, *_) = (task for task in sim.view.all(Task) if task.replaces)
    old = sim.view.get(Task, first.replaces)
    assert old is not None
    if event == "an update":
        sim.update("web", service(task_template=template("web:2")))
    elif event == "another leader":
        sim.queue = WorkQueue(all_loops(sim.new_id, silence=sim.silence))
        sim.queue.start(sim.view)
    else:
        sim.set_node("node2" if event == "the node is lost" else old.node_id, state="down")
    sim.advance(120)
    rebalance(sim)  # what is being updated is left out
    until_rest(sim)
    assert sorted(task.slot for task in sim.running("web") if not _lost(sim, task)) == [1, 2, 3, 4, 5, 6]


def _lost(sim: Simulation, task: Task) -> bool:
    return task.node_id in sim._lost


def some(random: Random, number: int) -> ServiceSpec:
    preferences = [PlacementPreference(spread=SpreadOver(spread_descriptor="node.labels.zone"))]
    placement = Placement(
        preferences=preferences if random.random() < 0.4 else [], max_replicas=random.choice((0, 0, 3))
    )
    reserved = Reservation(nano_cpus=random.choice((0, 0, 10**9 // 2)))
    return service(
        f"s{number}",
        random.randint(1, 7),
        random.randint(0, 3),
        task_template=template(placement=placement, resources=ResourceRequirements(reservations=reserved)),
    )


@pytest.mark.parametrize("seed", range(12))
def test_any_cluster_comes_to_rest(seed: int) -> None:
    random, sim = Random(seed), Simulation(seed)
    for number in range(random.randint(1, 3)):
        sim.add_node(f"node{number}", labels={"zone": random.choice("abc")})
    for number in range(random.randint(1, 8)):
        sim.create(f"s{number}", some(random, number))
    sim.advance(10)
    for number in range(3, 3 + random.randint(1, 4)):
        sim.add_node(f"node{number}", labels={"zone": random.choice("abcd")})
    most = [0]
    watch(sim, lambda: most.append(sum(task.node_id and not task.status.state.terminal for task in moving(sim))))
    planned = moves(sim.view, Usage().all(sim.view), 1000)
    rebalance(sim)
    until_rest(sim)
    assert not moves(sim.view, Usage().all(sim.view), 1000)
    assert bool(planned) is any(task.replaces for task in sim.view.all(Task))
    assert max(most) <= AT_ONCE
