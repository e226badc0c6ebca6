"""Tests which nodes keep the images of a stack, in virtual time."""

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL, STACK_LABEL
from common.model import Node, Service, ServiceMode, ServiceSpec, TaskState, VolumePlacement
from common.model.node import NodeShutdown
from common.model.service import Placement, Replicated
from manager.dispatcher.node_assignments import NodeAssignments
from manager.dispatcher.subscriptions import SubscriptionIndex
from manager.store.base import ObjectChange, PutObject
from tests.simulation.cluster import Simulation, template
from tests.simulation.volumes import SimulatedVolume, volume_service_spec

LABELS = {STACK_LABEL: "shop"}


def deploy_on_first_node() -> Simulation:
    """Run the stack on `primary`, with a copy of its volume on `replica`, and add the idle node `other`."""
    cluster = Simulation()
    cluster.add_node("primary")
    cluster.create("db", replace(volume_service_spec(copies="1"), labels=LABELS))
    mode = ServiceMode(replicated=Replicated(replicas=1))
    for name, constraints in (("web", []), ("tied", ["node.id==primary"])):
        task = template(name, placement=Placement(constraints=constraints))
        cluster.create(name, ServiceSpec(name=name, labels=LABELS, task_template=task, mode=mode))
    cluster.work()
    cluster.add_node("replica")
    cluster.advance(60)
    SimulatedVolume(cluster).run_round()
    cluster.add_node("other")
    cluster.settle()
    return cluster


def standby_services(cluster: Simulation, node_id: str) -> list[str]:
    assignments = NodeAssignments(node_id, SubscriptionIndex(), lambda: None, lambda _: None)
    return [task.service_id for task in assignments.take_snapshot(cluster.view).standby.get("shop", ())]


def test_only_replica_nodes_stand_by_and_only_for_what_they_could_run() -> None:
    cluster = deploy_on_first_node()
    assert standby_services(cluster, "replica") == ["db", "web"]
    assert standby_services(cluster, "other") == []


def test_target_of_a_move_is_told_that_the_move_awaits_the_image() -> None:
    cluster = deploy_on_first_node()
    cluster.set_node("primary", availability="drain")
    cluster.settle()
    session = NodeAssignments("replica", SubscriptionIndex(), lambda: None, lambda _: None)
    tasks = session.take_snapshot(cluster.view).standby["shop"]
    assert [task.service_id for task in tasks if task.desired_state is TaskState.READY] == ["db"]


def test_stateless_task_of_a_lost_node_starts_where_its_image_is() -> None:
    cluster = deploy_on_first_node()
    cluster.set_node("primary", state="down")
    cluster.advance(30)
    assert {task.node_id for task in cluster.running("web")} - {"primary"} == {"replica"}


def test_evacuated_task_starts_where_its_image_is() -> None:
    cluster = deploy_on_first_node()
    node = cluster.view.get(Node, "primary")
    cluster.commit(PutObject(replace(node, status=replace(node.status, shutdown=NodeShutdown(evacuating=True)))))
    cluster.advance(30)
    assert {task.node_id for task in cluster.running("web")} == {"replica"}


NODES = [f"node{number}" for number in range(8)]


def deploy_stateless_stack(first: str) -> Simulation:
    cluster = Simulation()
    cluster.add_node(first)
    labels = {**LABELS, COMPOSE_MODE_LABEL: "true"}
    mode = ServiceMode(replicated=Replicated(replicas=1))
    cluster.create("web", ServiceSpec(name="web", labels=labels, task_template=template("web"), mode=mode))
    cluster.work()
    for node_id in NODES:
        if node_id != first:
            cluster.add_node(node_id)
    cluster.settle()
    return cluster


def report_pull_error(cluster: Simulation, node_id: str, service_id: str) -> None:
    node = cluster.view.get(Node, node_id)
    description = replace(node.description, standby_errors={service_id: "no space"})
    cluster.commit(PutObject(replace(node, description=description)))


@pytest.mark.parametrize("first", NODES)
def test_stateless_stack_restarts_on_a_node_that_already_had_its_image(first: str) -> None:
    cluster = deploy_stateless_stack(first)
    standby = {id for id in NODES if standby_services(cluster, id)}
    assert len(standby) == 3
    failed, *with_image = sorted(standby - {first})
    report_pull_error(cluster, failed, "web")

    cluster.set_node(first, state="down")
    cluster.advance(30)
    (successor,) = {task.node_id for task in cluster.running("web")} - {first}
    assert successor in with_image


def test_open_sessions_follow_the_selection_of_standby_nodes() -> None:
    cluster = deploy_stateless_stack(NODES[0])
    index = SubscriptionIndex()
    sessions = [NodeAssignments(id, index, lambda: None, lambda _: None) for id in NODES]
    for session in sessions:
        index.register(session)

    def find_new_standby_nodes(change: ObjectChange) -> list[str]:
        index.apply_change(cluster.view, change)
        return [session.node_id for session in sessions if session.take_changes(cluster.view)[0].standby]

    lost, _, _ = find_new_standby_nodes(ObjectChange(None, cluster.view.get(Service, "web")))
    before = cluster.view.get(Node, lost)
    cluster.set_node(lost, state="down")
    assert len(find_new_standby_nodes(ObjectChange(before, cluster.view.get(Node, lost)))) == 1


@pytest.mark.parametrize(("without_image", "with_image"), [("a", "b"), ("b", "a")])
def test_failover_prefers_the_equally_new_replica_that_has_the_image(without_image: str, with_image: str) -> None:
    cluster = Simulation()
    cluster.add_node("primary")
    cluster.create("db", volume_service_spec(copies="2"))
    cluster.work()
    cluster.add_node("a")
    cluster.add_node("b")
    cluster.advance(60)
    SimulatedVolume(cluster).run_round()
    report_pull_error(cluster, without_image, "db")

    cluster.set_node("primary", state="down")
    cluster.advance(120)
    assert [placement.primary for placement in cluster.view.all(VolumePlacement)] == [with_image]
