"""Tests that a drain keeps a healthy task until another node has its image, in virtual time."""

from collections import Counter

import pytest
from msgspec.structs import replace

from common.model import Node, ServiceMode, ServiceSpec, Task, TaskState
from common.model.service import Placement, Replicated, UpdateConfig
from manager.api.task_messages import task_status_message
from manager.dispatcher.node_assignments import NodeAssignments
from manager.dispatcher.subscriptions import SubscriptionIndex
from manager.findings.images import missing_image_findings
from manager.store.base import CommitEvent, PutObject
from tests.simulation.cluster import Simulation, template

PULLING, DENIED, PRESENT = "pulling", "pull access denied", "present"
ORDERS = ["stop-first", "start-first"]


class PullingCluster(Simulation):
    """Runs `web` on the node `old`. The other nodes report on the standby tasks of their sessions, and reject a task without its image."""

    def __init__(self, *others: str, replicas: int = 1, order: str = "stop-first", seed: int = 0) -> None:
        self.index = SubscriptionIndex()
        super().__init__(seed)
        self.images = dict.fromkeys(others, PULLING)
        self.rejects = lambda task: self.images.get(task.node_id, PRESENT) != PRESENT
        self.sessions = {id: NodeAssignments(id, self.index, lambda: None, lambda _: None) for id in others}
        self.standby: dict[str, dict[str, list[Task]]] = {id: {} for id in others}

        self.add_node("old")
        mode = ServiceMode(replicated=Replicated(replicas=replicas))
        update = UpdateConfig(order=order)
        self.create("web", ServiceSpec(name="web", task_template=template(), mode=mode, update_config=update))
        self.advance(30)
        for id, session in self.sessions.items():
            self.add_node(id)
            self.describe(id, standby_versions={})
            self.index.register(session)

    def check_commit(self, event: CommitEvent) -> None:
        super().check_commit(event)
        for change in event.changes:
            self.index.apply_change(self.view, change)

    def describe(self, node_id: str, **fields: object) -> None:
        node = self.view.get(Node, node_id)
        description = replace(node.description, **fields)
        if description != node.description:
            self.commit(PutObject(replace(node, description=description)))

    def report_images(self, node_id: str) -> None:
        changed, removed = self.sessions[node_id].take_changes(self.view)
        groups = self.standby[node_id]
        groups.update(changed.standby)
        for group in removed.get("standby", ()):
            del groups[group]

        tasks = [task for group in groups.values() for task in group]
        state = self.images[node_id]
        self.describe(
            node_id,
            standby_pulls=[task.service_id for task in tasks if state == PULLING],
            standby_errors={task.service_id: state for task in tasks if state == DENIED},
            standby_versions={task.service_id: task.spec_version.index for task in tasks if state == PRESENT},
        )

    def run(self, seconds: float) -> None:
        for _ in range(5):
            self.advance(seconds / 5)
            for id in self.sessions:
                self.report_images(id)
        self.advance(0)

    def drain(self, seconds: float = 600) -> None:
        self.set_node("old", availability="drain")
        self.run(seconds)

    def nodes(self) -> list[str]:
        return sorted(task.node_id for task in self.running("web"))

    def findings(self) -> list[str]:
        return [finding.text for finding in missing_image_findings(self.view, self.service("web"))]


@pytest.mark.parametrize("order", ORDERS)
def test_task_runs_until_the_image_has_arrived(order: str) -> None:
    cluster = PullingCluster("new", order=order)
    cluster.drain()
    [task] = cluster.tasks("web")
    assert cluster.nodes() == ["old"]
    assert task_status_message(cluster.view, task) == "waiting for node new to pull the image"
    assert cluster.findings() == [
        "service web keeps running on drained node old, waiting for node new to pull the image"
    ]

    cluster.images["new"] = DENIED
    cluster.change_leader()
    cluster.run(600)
    [finding] = cluster.findings()
    assert finding.endswith(f"waiting for node new to pull the image: {DENIED}")
    assert cluster.nodes() == ["old"]

    cluster.images["new"] = PRESENT
    cluster.report_images("new")
    cluster.settle()
    assert cluster.tasks("web")[-1].node_id == "new", "the report itself ends the wait"
    cluster.run(30)
    assert (cluster.nodes(), cluster.findings(), cluster.standby["new"]) == (["new"], [], {})


@pytest.mark.parametrize("order", ORDERS)
@pytest.mark.parametrize("working", "abc")
def test_task_moves_to_the_only_node_that_can_pull(working: str, order: str) -> None:
    cluster = PullingCluster(*"abc", order=order)
    cluster.images = dict.fromkeys("abc", DENIED) | {working: PRESENT}
    cluster.drain()
    assert [task.node_id for task in cluster.tasks("web")] == ["old", working]
    assert cluster.nodes() == [working]


def test_replicas_are_spread_although_one_node_pulls_faster() -> None:
    cluster = PullingCluster("a", "b", replicas=4)
    cluster.images["a"] = PRESENT
    cluster.drain()
    assert Counter(cluster.nodes()) == {"a": 2, "old": 2}

    cluster.images["b"] = PRESENT
    cluster.run(60)
    assert Counter(cluster.nodes()) == {"a": 2, "b": 2}


def test_replicas_that_compete_for_one_place_both_wait() -> None:
    cluster = PullingCluster("new", replicas=2)
    service = cluster.service("web")
    limited = template(placement=Placement(max_replicas=1))
    cluster.commit(PutObject(replace(service, spec=replace(service.spec, task_template=limited))))
    cluster.drain()
    assert cluster.nodes() == ["old", "old"]


@pytest.mark.parametrize("change", [{"availability": "pause"}, {"state": "down"}])
def test_task_stops_once_no_node_is_suitable(change: dict[str, str]) -> None:
    cluster = PullingCluster("new")
    cluster.drain()
    cluster.set_node("new", **change)
    cluster.run(30)
    assert cluster.tasks("web")[0].status.state is TaskState.SHUTDOWN


def test_canceled_drain_ends_the_pull() -> None:
    cluster = PullingCluster("new")
    cluster.drain()
    cluster.set_node("old", availability="active")
    cluster.run(30)
    [task] = cluster.tasks("web")
    assert (task.image_wait, cluster.standby["new"], cluster.nodes()) == (None, {}, ["old"])


def test_new_session_receives_the_awaited_image() -> None:
    cluster = PullingCluster("new")
    cluster.drain()
    session = NodeAssignments("new", SubscriptionIndex(), lambda: None, lambda _: None)
    [task] = session.take_snapshot(cluster.view).standby["web"]
    assert (task.desired_state, task.spec.container_spec.image) == (TaskState.READY, "web:1")


@pytest.mark.parametrize("seed", range(10))
def test_random_pull_results_never_interrupt_a_replica(seed: int) -> None:
    cluster = PullingCluster(*"abc", replicas=3, order=ORDERS[seed % 2], seed=seed)
    random = cluster.random
    for _ in range(12):
        id = random.choice("abc")
        if cluster.images[id] != PRESENT:
            cluster.images[id] = random.choice([PULLING, DENIED, DENIED, PRESENT])
        cluster.set_node("old", availability=random.choice(["drain", "drain", "active"]))
        if random.random() < 0.3:
            cluster.change_leader()
        cluster.run(60)
        assert len(cluster.nodes()) == 3
        assert not [task for task in cluster.tasks("web") if task.status.state is TaskState.REJECTED]

    cluster.images = dict.fromkeys("abc", PRESENT)
    cluster.drain(60)
    assert len(cluster.nodes()) == 3
    assert "old" not in cluster.nodes()


@pytest.mark.parametrize("order", ORDERS)
@pytest.mark.parametrize("failure_action", ["pause", "rollback", "continue"])
def test_deploy_whose_pull_fails_does_not_stop_the_waiting_task(order: str, failure_action: str) -> None:
    cluster = PullingCluster("new", order=order)
    [original] = cluster.tasks("web")
    cluster.images["new"] = DENIED
    cluster.drain()

    config = UpdateConfig(order=order, failure_action=failure_action)
    cluster.update("web", replace(cluster.service("web").spec, task_template=template("web:2"), update_config=config))
    cluster.run(600)
    assert [task.id for task in cluster.running("web")] == [original.id]

    cluster.images["new"] = PRESENT
    cluster.update("web", replace(cluster.service("web").spec, task_template=template("web:3")))
    cluster.run(60)
    assert cluster.nodes() == ["new"]
    assert cluster.service("web").update_status.state == "completed"
