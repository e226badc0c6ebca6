"""Tests the handovers of a cluster that loses its quorum with one manager."""

import pytest
from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.model import Network, NetworkSpec, Node, Task, TaskState, UpdateConfig
from common.model.service import Dependency, NetworkAttachmentConfig, TaskRestartPolicy
from manager.scheduling.scheduler.evacuation import list_pending_evacuations
from manager.state.tasks.slots import is_evacuating
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation, template
from tests.simulation.shutdowns import WEB, boot, deploy_volume, edit_node, report_shutdown
from tests.simulation.volumes import SimulatedVolume, volume_service_spec
from tests.simulation.worker import Behavior

START_TIME = 5  # seconds
NO_RESTART = TaskRestartPolicy(condition="none")
SHOP = {STACK_LABEL: "shop"}


def create_cluster(first: str, *others: str) -> Simulation:
    """Create nodes whose names start with their roles. Only `first` accepts tasks."""
    sim = Simulation()
    for id in (first, *others):
        sim.add_node(id)
        edit_node(sim, id, "spec", role=id.rstrip("12"), availability="active" if id == first else "pause")
    return sim


def activate_nodes(sim: Simulation) -> None:
    for node in [*sim.view.all(Node)]:
        sim.set_node(node.id, availability="active")


def run_rounds(volume: SimulatedVolume) -> None:
    for _ in range(4):
        volume.run_round()


def deploy_replicated_volume(sim: Simulation, copies: int = 1, **labels: str) -> SimulatedVolume:
    volume = deploy_volume(sim, volume_service_spec(copies=str(copies), **labels))
    activate_nodes(sim)
    run_rounds(volume)
    assert len(volume.placement.replicas) == copies
    return volume


def test_worker_hands_its_volume_to_the_only_manager() -> None:
    sim = create_cluster("worker", "manager")
    volume = deploy_replicated_volume(sim)
    report_shutdown(sim, "worker")
    run_rounds(volume)
    assert volume.writers() == {"manager"}
    assert volume.placement.replicas == ["worker"]
    assert not volume.placement.losses
    assert not list_pending_evacuations(sim.view, "worker")


def test_another_replica_is_preferred_to_a_newer_one_on_the_only_manager() -> None:
    sim = create_cluster("worker1", "worker2", "manager")
    volume = deploy_replicated_volume(sim, copies=2)
    sim.set_node("worker2", state="down")
    run_rounds(volume)
    sim.set_node("worker2", state="ready")
    report_shutdown(sim, "worker1")
    assert volume.placement.move_target == "worker2"


@pytest.mark.parametrize(
    ("nodes", "labels"),
    [
        (("worker", "manager"), {"after": "never"}),
        (("manager", "worker"), {}),
        (("manager1", "manager2"), {}),
    ],
    ids=["manual failover", "only manager", "one of two managers"],
)
def test_volume_stays_without_delaying_the_shutdown(nodes: tuple[str, str], labels: dict[str, str]) -> None:
    sim = create_cluster(*nodes)
    volume = deploy_replicated_volume(sim, **labels)
    report_shutdown(sim, nodes[0])
    assert not list_pending_evacuations(sim.view, nodes[0])
    run_rounds(volume)
    assert volume.writers() == {nodes[0]}


def deploy_slow_site(sim: Simulation, order: str) -> None:
    sim.behavior = lambda task: Behavior(is_stateless=True, start_time=START_TIME)
    sim.create("web", replace(WEB, update_config=UpdateConfig(order=order)))
    wait(sim, 2 * START_TIME)
    activate_nodes(sim)


def wait(sim: Simulation, seconds: int) -> None:
    for _ in range(seconds):
        sim.advance(1)


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
@pytest.mark.parametrize("nodes", [("manager", "worker"), ("manager1", "manager2")])
def test_manager_stays_up_until_its_stateless_task_runs_elsewhere(nodes: tuple[str, str], order: str) -> None:
    sim = create_cluster(*nodes)
    deploy_slow_site(sim, order)
    report_shutdown(sim, nodes[0])
    for _ in range(3 * START_TIME):
        if not list_pending_evacuations(sim.view, nodes[0]):
            break
        sim.advance(1)
    assert not list_pending_evacuations(sim.view, nodes[0])
    assert [task.node_id for task in sim.running("web")] == [nodes[1]]


def test_servers_that_shut_down_together_wait_for_nothing() -> None:
    sim = create_cluster("manager", "worker")
    deploy_slow_site(sim, "stop-first")
    report_shutdown(sim, "manager")
    sim.advance(1)
    report_shutdown(sim, "worker")
    report_shutdown(sim, "manager")
    assert not any(map(is_evacuating, sim.view.all(Node)))

    boot(sim, "manager")
    boot(sim, "worker")
    wait(sim, 2 * START_TIME)
    assert len(sim.running("web")) == 1


def test_manager_does_not_wait_for_a_replacement_that_crashes() -> None:
    sim = create_cluster("manager", "worker")
    sim.create("web", replace(WEB, update_config=UpdateConfig(order="stop-first")))
    sim.advance(10)
    activate_nodes(sim)
    sim.fails = lambda task: task.node_id == "worker"
    report_shutdown(sim, "manager")
    sim.advance(1)
    assert sim.view.find(Task, "node", "worker")[0].status.state is TaskState.FAILED
    assert not list_pending_evacuations(sim.view, "manager")


def deploy_site_with_database(sim: Simulation, policy: TaskRestartPolicy, link: str) -> None:
    """Deploy both services on the active node. `link` is what they have in common."""
    db = volume_service_spec()
    web = replace(WEB, task_template=template(restart_policy=policy))
    if link == "depends_on":
        web = replace(web, depends_on=[Dependency(service="db")])
    elif link == "stack":
        db = replace(db, labels={**db.labels, **SHOP})
        web = replace(web, labels=SHOP)
    elif link == "network":
        sim.commit(PutObject(Network(id="shared", spec=NetworkSpec(name="shared", driver="overlay"))))
        networks = [NetworkAttachmentConfig(target="shared")]
        db = replace(db, task_template=replace(db.task_template, networks=networks))
        web = replace(web, task_template=replace(web.task_template, networks=networks))

    deploy_volume(sim, db)
    sim.create("web", web)
    sim.advance(10)
    activate_nodes(sim)


@pytest.mark.parametrize(
    ("policy", "link", "node"),
    [
        (NO_RESTART, "depends_on", "manager"),
        (NO_RESTART, "stack", "manager"),
        (NO_RESTART, "network", "manager"),
        (NO_RESTART, "nothing", "worker"),
        (TaskRestartPolicy(condition="on-failure", max_attempts=3), "stack", "manager"),
        (TaskRestartPolicy(condition="any"), "stack", "worker"),
    ],
)
def test_task_that_may_not_be_restarted_stays_with_its_database(
    policy: TaskRestartPolicy, link: str, node: str
) -> None:
    sim = create_cluster("manager", "worker")
    deploy_site_with_database(sim, policy, link)
    report_shutdown(sim, "manager")
    sim.advance(10)
    assert [task.node_id for task in sim.running("web")] == [node]


def test_handed_over_task_that_exits_without_a_manager_restarts_after_the_boot() -> None:
    sim = create_cluster("manager", "worker")
    deploy_site_with_database(sim, TaskRestartPolicy(condition="any"), "stack")
    report_shutdown(sim, "manager")
    sim.advance(10)
    [moved] = sim.running("web")

    sim.change_leader()
    boot(sim, "manager")
    sim.report(moved, TaskState.FAILED)
    wait(sim, 2 * START_TIME)
    [restarted] = sim.running("web")
    assert restarted.id != moved.id
