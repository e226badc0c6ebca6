"""Tests which nodes keep the images of a stack with a replicated volume, in virtual time."""

from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.model import Node, ServiceMode, ServiceSpec
from common.model.feature_gates import STANDBY_IMAGES, SUPPORTED_FEATURES
from common.model.node import NodeShutdown
from common.model.service import Placement, Replicated
from manager.dispatcher.node_assignments import NodeAssignments
from manager.dispatcher.subscriptions import SubscriptionIndex
from manager.store.base import PutObject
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


def standby_services(cluster: Simulation, node_id: str, without: str = "") -> list[str]:
    features = {*SUPPORTED_FEATURES} - {without}
    assignments = NodeAssignments(node_id, SubscriptionIndex(), lambda: None, lambda _: None, features)
    return [task.service_id for task in assignments.take_snapshot(cluster.view).standby.get("shop", ())]


def test_only_replica_nodes_stand_by_and_only_for_what_they_could_run() -> None:
    cluster = deploy_on_first_node()
    assert standby_services(cluster, "replica") == ["db", "web"]
    assert standby_services(cluster, "other") == []
    assert standby_services(cluster, "replica", without=STANDBY_IMAGES) == []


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
