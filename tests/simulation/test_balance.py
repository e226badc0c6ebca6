"""Tests that rebalancing moves running tasks to new nodes a few at a time and then converges."""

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
from manager.loops.all import create_control_loops
from manager.loops.tasks.balance import AUTO_REBALANCE_DELAY, MAX_CONCURRENT_MOVES
from manager.loops.workqueue import ReconcileQueue
from manager.scheduling.scheduler.balance import plan_rebalance_moves
from manager.scheduling.scheduler.usage import NodeLoadCache
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation, template


def service_spec(name: str = "web", replicas: int = 6, parallelism: int = 2, **fields: object) -> ServiceSpec:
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


def request_rebalance(sim: Simulation) -> None:
    sim.commit(PutObject(replace(cluster_of(sim), rebalancing_since=sim.now)))


def tasks_per_node(sim: Simulation) -> list[int]:
    """Return the sorted counts of running tasks on the nodes that have any."""
    tasks = (task for task in sim.view.all(Task) if task.desired_state is TaskState.RUNNING)
    return sorted(Counter(task.node_id for task in tasks if task.status.state is TaskState.RUNNING).values())


def moves_in_progress(sim: Simulation) -> list[Task]:
    """Return the replacement tasks whose predecessor is still running."""
    pairs = ((task, sim.view.get(Task, task.replaces)) for task in sim.view.all(Task) if task.replaces)
    return [task for task, old in pairs if old and old.desired_state is TaskState.RUNNING]


def after_each_commit(sim: Simulation, callback: Callable[[], None]) -> None:
    """Call `callback` after every commit."""
    commit = sim.commit

    def commit_and_notify(*changes: object) -> None:
        commit(*changes)  # type: ignore[arg-type]
        callback()

    sim.commit = commit_and_notify  # type: ignore[method-assign]


def wait_until_balanced(sim: Simulation, seconds: int = 600) -> None:
    for _ in range(seconds):
        if cluster_of(sim).rebalancing_since is None:
            break
        sim.advance(1)
    assert cluster_of(sim).rebalancing_since is None
    before = {task.id: task.desired_state for task in sim.view.all(Task)}
    request_rebalance(sim)
    sim.advance(60)
    assert {task.id: task.desired_state for task in sim.view.all(Task)} == before, (
        "a second rebalance must not move any task"
    )


@pytest.fixture
def sim() -> Simulation:
    simulation = Simulation()
    for node in ("node0", "node1"):
        simulation.add_node(node)
    return simulation


def test_tasks_move_to_a_new_node_while_all_replicas_serve(sim: Simulation) -> None:
    sim.create("web", service_spec())
    sim.advance(5)
    sim.add_node("node2")
    sim.advance(60)
    assert tasks_per_node(sim) == [3, 3], "tasks must not move until a rebalance is requested"
    planned = plan_rebalance_moves(sim.view, NodeLoadCache().node_loads(sim.view), 1000)
    assert [move.node_id for move in planned] == ["node2", "node2"]

    counts = []
    after_each_commit(sim, lambda: counts.append(len(sim.running("web"))))
    request_rebalance(sim)
    wait_until_balanced(sim)
    assert tasks_per_node(sim) == [2, 2, 2]
    assert (min(counts), max(counts)) == (6, 8), "concurrent moves must not exceed the update parallelism"


def test_no_extra_moves_when_spreading_one_service_balances_nodes(sim: Simulation) -> None:
    sim.create("app", service_spec("app", 2))
    sim.create("web", service_spec("web", 9))
    sim.advance(5)
    sim.add_node("node2")
    request_rebalance(sim)
    wait_until_balanced(sim)
    assert tasks_per_node(sim) == [3, 4, 4]
    assert [task.service_id for task in sim.view.all(Task) if task.replaces] == ["web"] * 3


def test_automatic_rebalance_starts_after_returned_node_is_stable(sim: Simulation) -> None:
    sim.commit(PutObject(replace(cluster_of(sim), auto_rebalance=True)))
    sim.create("web", service_spec())
    sim.advance(60)
    sim.set_node("node1", state="down")
    sim.advance(20)
    assert tasks_per_node(sim) == [6]
    sim.set_node("node1", state="ready")
    sim.advance(AUTO_REBALANCE_DELAY.total_seconds() - 5)
    assert tasks_per_node(sim) == [6]
    sim.advance(10)
    wait_until_balanced(sim)
    assert tasks_per_node(sim) == [3, 3]


def test_rebalance_evens_nodes_and_moves_single_replicas_only_if_start_first(sim: Simulation) -> None:
    for number in range(8):
        config = UpdateConfig(order="start-first" if number % 2 else "stop-first")
        sim.create(f"s{number}", service_spec(f"s{number}", 1, update_config=config))
    sim.advance(5)
    sim.add_node("node2")
    request_rebalance(sim)
    wait_until_balanced(sim)
    assert tasks_per_node(sim) == [2, 3, 3]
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
def test_tasks_bound_to_their_node_are_not_moved(fields: dict[str, object]) -> None:
    sim = Simulation()
    for node in ("node0", "node1"):
        sim.add_node(node, labels={"disk": "ssd"})
    sim.create("web", service_spec(replicas=2, **fields))
    sim.create("free", service_spec("free", 8))
    sim.advance(30)
    sim.add_node("node2")
    sim.add_node("node3")
    request_rebalance(sim)
    wait_until_balanced(sim)
    assert {task.node_id for task in sim.running("web")} == {"node0", "node1"}
    assert {task.node_id for task in sim.running("free")} == {f"node{number}" for number in range(4)}


def test_failed_replacement_leaves_old_task_running(sim: Simulation) -> None:
    sim.create("web", service_spec())
    sim.advance(5)
    sim.add_node("node2")
    sim.fails = lambda task: task.node_id == "node2"
    counts = []
    after_each_commit(sim, lambda: counts.append(sum(task.node_id != "node2" for task in sim.running("web"))))
    request_rebalance(sim)
    sim.advance(60)
    assert (cluster_of(sim).rebalancing_since, min(counts)) == (None, 6)
    assert len([task for task in sim.tasks("web") if task.replaces]) == 2, "a failed move must not be retried"


@pytest.mark.parametrize("event", ["new node lost", "old node lost", "service update", "leader change"])
def test_interrupted_rebalance_leaves_one_task_per_slot(sim: Simulation, event: str) -> None:
    sim.create("web", service_spec())
    sim.advance(5)
    sim.add_node("node2")
    request_rebalance(sim)
    sim.settle()
    (first, *_) = (task for task in sim.view.all(Task) if task.replaces)
    old = sim.view.get(Task, first.replaces)
    assert old is not None
    if event == "service update":
        sim.update("web", service_spec(task_template=template("web:2")))
    elif event == "leader change":
        sim.queue = ReconcileQueue(create_control_loops(sim.new_id, heartbeat_age=sim.heartbeat_age))
        sim.queue.start(sim.view)
    else:
        sim.set_node("node2" if event == "new node lost" else old.node_id, state="down")
    sim.advance(120)
    request_rebalance(sim)  # rebalancing skips services that are being updated
    wait_until_balanced(sim)
    assert sorted(task.slot for task in sim.running("web") if not _is_on_lost_node(sim, task)) == [1, 2, 3, 4, 5, 6]


def _is_on_lost_node(sim: Simulation, task: Task) -> bool:
    return task.node_id in sim._lost


def random_service_spec(random: Random, number: int) -> ServiceSpec:
    preferences = [PlacementPreference(spread=SpreadOver(spread_descriptor="node.labels.zone"))]
    placement = Placement(
        preferences=preferences if random.random() < 0.4 else [], max_replicas=random.choice((0, 0, 3))
    )
    reserved = Reservation(nano_cpus=random.choice((0, 0, 10**9 // 2)))
    return service_spec(
        f"s{number}",
        random.randint(1, 7),
        random.randint(0, 3),
        task_template=template(placement=placement, resources=ResourceRequirements(reservations=reserved)),
    )


@pytest.mark.parametrize("seed", range(12))
def test_rebalance_converges_on_random_clusters(seed: int) -> None:
    random, sim = Random(seed), Simulation(seed)
    for number in range(random.randint(1, 3)):
        sim.add_node(f"node{number}", labels={"zone": random.choice("abc")})
    for number in range(random.randint(1, 8)):
        sim.create(f"s{number}", random_service_spec(random, number))
    sim.advance(10)
    for number in range(3, 3 + random.randint(1, 4)):
        sim.add_node(f"node{number}", labels={"zone": random.choice("abcd")})
    counts = [0]
    after_each_commit(
        sim,
        lambda: counts.append(sum(task.node_id and not task.status.state.terminal for task in moves_in_progress(sim))),
    )
    planned = plan_rebalance_moves(sim.view, NodeLoadCache().node_loads(sim.view), 1000)
    request_rebalance(sim)
    wait_until_balanced(sim)
    assert not plan_rebalance_moves(sim.view, NodeLoadCache().node_loads(sim.view), 1000)
    assert bool(planned) is any(task.replaces for task in sim.view.all(Task))
    assert max(counts) <= MAX_CONCURRENT_MOVES
