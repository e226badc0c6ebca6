"""Tests scheduling and alerts for nodes under disk pressure, in virtual time."""

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import ContainerSpec, Node, ServiceMode, ServiceSpec, TaskSpec, TaskState
from common.model.disk_consumer import CONTAINER, DiskConsumer
from common.model.service import Global, Placement, Replicated, ReplicatedJob, UpdateConfig
from common.model.shared import Mount
from common.reasons import Reason
from manager.findings.finding import Kind
from manager.store.base import PutObject
from tests.harness.findings import list_alerts
from tests.simulation.cluster import Simulation
from tests.simulation.worker import Behavior, Fault


@pytest.fixture
def cluster() -> Simulation:
    simulation = Simulation()
    simulation.add_node("node0")
    return simulation


def spec(replicas: int = 1, image: str = "web:1", volume: str = "") -> ServiceSpec:
    mounts = [Mount(type="volume", source=volume, target="/data")] if volume else []
    template = TaskSpec(container_spec=ContainerSpec(image=image, mounts=mounts))
    return ServiceSpec(name="web", task_template=template, mode=ServiceMode(replicated=Replicated(replicas=replicas)))


def describe_node(cluster: Simulation, id: str = "node0", **fields: object) -> None:
    node = cluster.view.get(Node, id)
    assert node is not None
    cluster.commit(PutObject(replace(node, description=replace(node.description, **fields))))
    cluster.advance(1)


def running_nodes(cluster: Simulation) -> list[str]:
    cluster.advance(60)
    return sorted(task.node_id for task in cluster.running("web"))


@pytest.mark.parametrize("mode", [ServiceMode(replicated=Replicated(replicas=1)), ServiceMode(global_=Global())])
def test_new_task_starts_on_the_only_node_despite_pressure(cluster: Simulation, mode: ServiceMode) -> None:
    describe_node(cluster, disk_pressure=True)
    cluster.create("web", replace(spec(), mode=mode))
    assert running_nodes(cluster) == ["node0"]
    assert [(alert.topic, alert.subject) for alert in list_alerts(cluster.view, Kind.DISK_PRESSURE)] == [
        ("disk", "node0")
    ]
    describe_node(cluster, disk_pressure=False)
    assert running_nodes(cluster) == ["node0"]
    assert not list_alerts(cluster.view)


def test_running_tasks_stay_and_their_replacements_go_elsewhere(cluster: Simulation) -> None:
    cluster.create("web", spec(2))
    cluster.add_node("node1")
    describe_node(cluster, disk_pressure=True)
    assert running_nodes(cluster) == ["node0", "node0"]
    cluster.update("web", spec(3, "web:2"))
    assert running_nodes(cluster) == ["node1"] * 3


@pytest.mark.parametrize("mode", [ServiceMode(replicated=Replicated(replicas=1)), ServiceMode(global_=Global())])
def test_task_is_restarted_and_updated_in_place_if_no_other_node_fits(cluster: Simulation, mode: ServiceMode) -> None:
    cluster.create("web", replace(spec(), mode=mode))
    describe_node(cluster, disk_pressure=True)
    cluster.report(cluster.running("web")[0], TaskState.FAILED)
    assert running_nodes(cluster) == ["node0"]
    cluster.update("web", replace(spec(image="web:2"), mode=mode))
    assert running_nodes(cluster) == ["node0"]
    assert cluster.running("web")[0].spec_version == cluster.service("web").spec_version


def test_job_starts_on_the_only_node_despite_pressure(cluster: Simulation) -> None:
    describe_node(cluster, disk_pressure=True)
    cluster.create("web", replace(spec(), mode=ServiceMode(replicated_job=ReplicatedJob())))
    cluster.advance(60)
    assert [task.node_id for task in cluster.tasks("web")] == ["node0"]


def test_replicas_spread_if_every_node_is_under_pressure(cluster: Simulation) -> None:
    cluster.add_node("node1")
    describe_node(cluster, disk_pressure=True)
    describe_node(cluster, "node1", disk_pressure=True)
    cluster.create("web", spec(4))
    assert running_nodes(cluster) == ["node0", "node0", "node1", "node1"]


@pytest.mark.parametrize(("replicas", "expected"), [(2, ["node1"] * 2), (3, ["node0", "node1", "node1"])])
def test_node_under_pressure_takes_only_what_fits_nowhere_else(
    cluster: Simulation, replicas: int, expected: list[str]
) -> None:
    cluster.add_node("node1")
    describe_node(cluster, disk_pressure=True)
    template = replace(spec().task_template, placement=Placement(max_replicas=2))
    cluster.create("web", replace(spec(replicas), task_template=template))
    assert running_nodes(cluster) == expected


@pytest.mark.parametrize("labels", [{COMPOSE_MODE_LABEL: ""}, {}], ids=["pinned", "unpinned"])
def test_stateful_task_stays_with_its_volume(cluster: Simulation, labels: dict[str, str]) -> None:
    def database(replicas: int) -> ServiceSpec:
        return replace(spec(replicas, volume="data"), labels=labels)

    cluster.create("web", database(1))
    cluster.add_node("node1")
    describe_node(cluster, disk_pressure=True, volumes=["data"])
    cluster.report(cluster.running("web")[0], TaskState.FAILED)
    assert running_nodes(cluster) == ["node0"]
    cluster.update("web", database(0))
    assert running_nodes(cluster) == []
    cluster.update("web", database(1))
    assert running_nodes(cluster) == ["node0"]


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
@pytest.mark.parametrize(
    ("is_full", "has_other_node", "stops_first"), [(True, False, True), (False, False, False), (True, True, False)]
)
def test_task_that_fills_the_disk_stops_first_if_its_replacement_needs_that_disk(
    cluster: Simulation, order: str, is_full: bool, has_other_node: bool, stops_first: bool
) -> None:
    config = UpdateConfig(order=order, parallelism=1)
    cluster.create("web", replace(spec(3), update_config=config))
    cluster.advance(60)
    largest = next(task for task in cluster.running("web") if task.slot == 2)
    if has_other_node:
        cluster.add_node("node1")
    consumer = DiskConsumer(kind=CONTAINER, name="web.2", task_id=largest.id, size=10**9)
    describe_node(cluster, disk_pressure=True, disk_full=is_full, largest_disk_consumer=consumer)

    cluster.update("web", replace(spec(3, "web:2"), update_config=config))
    [new] = (task for task in cluster.tasks("web") if task.spec_version == cluster.service("web").spec_version)
    assert new.slot == (largest.slot if stops_first else 1)
    assert (new.desired_state is TaskState.READY) == (stops_first or order == "stop-first")
    assert len(cluster.running("web")) == 3
    assert len(running_nodes(cluster)) == 3
    assert {task.spec_version for task in cluster.running("web")} == {cluster.service("web").spec_version}


@pytest.mark.parametrize("labels", [{}, {COMPOSE_MODE_LABEL: "true"}])
@pytest.mark.parametrize("order", ["start-first", "stop-first"])
@pytest.mark.parametrize("reason", [Reason.PREDECESSOR_FILLS_DISK, Reason.PULL_DENIED])
def test_task_that_fills_the_disk_stops_early_only_if_its_replacement_lacks_space(
    cluster: Simulation, monkeypatch: pytest.MonkeyPatch, reason: Reason, order: str, labels: dict[str, str]
) -> None:
    config = UpdateConfig(order=order, parallelism=1)
    cluster.create("web", replace(spec(), update_config=config, labels=labels))
    cluster.advance(60)
    [old] = cluster.running("web")
    consumer = DiskConsumer(kind=CONTAINER, name="web.1", task_id=old.id, size=10**9)
    describe_node(cluster, disk_pressure=True, disk_full=True, largest_disk_consumer=consumer)

    def is_old_running() -> bool:
        return old.id in [task.id for task in cluster.running("web")]

    rejected = Behavior(fault=Fault(TaskState.PREPARING, result=TaskState.REJECTED, reason=reason))
    monkeypatch.setattr(cluster, "behavior", lambda task: rejected if is_old_running() else Behavior())
    cluster.update("web", replace(spec(1, "web:2"), update_config=config, labels=labels))
    cluster.advance(120)

    lacks_space = reason is Reason.PREDECESSOR_FILLS_DISK
    assert len(cluster.running("web")) == 1
    assert is_old_running() != lacks_space
    assert (cluster.service("web").update_status.state == "completed") == lacks_space
