"""Tests that tasks deployed by `shoal up` stay on the node that has their volumes when nodes fail, in virtual time."""

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import Cluster, ContainerSpec, Node, Service, ServiceMode, ServiceSpec, TaskSpec, VolumePlacement
from common.model.service import Global, Placement, Replicated, UpdateConfig
from common.model.shared import EMPTY_ALLOWED, EMPTY_LABEL, Driver, Mount, VolumeOptions
from manager.state.tasks.slots import is_waiting_for_node
from manager.state.volumes.volumes import find_stranded_volumes
from manager.store.base import DeleteObject, PutObject
from manager.validation.spec_warnings import spec_warnings
from tests.simulation.cluster import Simulation
from tests.simulation.volumes import volume_service_spec


@pytest.fixture
def cluster() -> Simulation:
    simulation = Simulation()
    for number in range(3):
        simulation.add_node(f"node{number}")
    return simulation


def spec(
    count: int = 1, volume: str = "shop_data", labels: dict[str, str] | None = None, **options: object
) -> ServiceSpec:
    mount = Mount(type="volume", source=volume, target="/data", volume_options=VolumeOptions(**options))  # type: ignore[arg-type]
    template = TaskSpec(container_spec=ContainerSpec(image="db:1", mounts=[mount]))
    mode = ServiceMode(replicated=Replicated(replicas=count))
    return ServiceSpec(
        name="db", labels={COMPOSE_MODE_LABEL: ""} if labels is None else labels, task_template=template, mode=mode
    )


def running_nodes(cluster: Simulation, service: str = "db") -> set[str]:
    return {task.node_id for task in cluster.running(service)}


def report_volumes(cluster: Simulation, **volumes: list[str]) -> None:
    """Set the volumes that each named node reports."""
    for id, names in volumes.items():
        node = cluster.view.get(Node, id)
        assert node is not None
        cluster.commit(PutObject(replace(node, description=replace(node.description, volumes=names))))


def take_node_down(cluster: Simulation, node: str) -> None:
    cluster.set_node(node, state="down")
    cluster.advance(60)
    cluster.work()


def test_a_task_waits_for_the_node_with_its_data(cluster: Simulation) -> None:
    cluster.create("db", spec())
    cluster.work()
    (primary,) = running_nodes(cluster)
    report_volumes(
        cluster, **{f"node{number}": ["shop_data"] if f"node{number}" == primary else [] for number in range(3)}
    )
    take_node_down(cluster, primary)
    assert running_nodes(cluster) <= {primary}
    (waiting,) = [task for task in cluster.tasks("db") if is_waiting_for_node(task)]
    assert f"volume shop_data is on node {primary}, which is down" in waiting.node_wait_reason
    cluster.set_node(primary, state="ready")
    cluster.work()
    assert running_nodes(cluster) == {primary}


def test_all_tasks_that_mount_a_volume_run_on_its_primary(cluster: Simulation) -> None:
    """This holds even if all tasks are created together, before the volume exists on any node."""
    cluster.create("db", spec(3))
    cluster.create("backup", replace(spec(2), name="backup"))
    cluster.work()
    assert len(running_nodes(cluster) | running_nodes(cluster, "backup")) == 1
    (placement,) = cluster.view.all(VolumePlacement)
    assert (placement.spec.name, placement.epoch) == ("shop_data", 1)


def test_per_slot_volumes_are_placed_independently(cluster: Simulation) -> None:
    cluster.create("db", spec(3, "data-{{.Task.Slot}}"))
    cluster.work()
    before = {task.slot: task.node_id for task in cluster.running("db")}
    assert len({*before.values()}) == 3
    report_volumes(cluster, **{node: [f"data-{slot}"] for slot, node in before.items()})
    for task in cluster.running("db"):
        cluster.commit(PutObject(replace(task, desired_state="shutdown")))  # type: ignore[arg-type]
    cluster.work()
    assert {task.slot: task.node_id for task in cluster.running("db")} == before


@pytest.mark.parametrize(
    "unpinned_spec",
    [
        spec(3, labels={}),
        spec(3, driver_config=Driver(name="local", options={"type": "nfs"})),
        spec(3, volume="{{.Node.ID}}"),
    ],
)
def test_swarm_nfs_and_per_node_volumes_do_not_pin_tasks(cluster: Simulation, unpinned_spec: ServiceSpec) -> None:
    cluster.create("db", unpinned_spec)
    cluster.work()
    assert len(running_nodes(cluster)) == 3
    assert [*cluster.view.all(VolumePlacement)] == []


def test_volume_that_may_start_empty_does_not_pin_tasks(cluster: Simulation) -> None:
    mount = Mount(
        type="volume", source="cache", target="/c", volume_options=VolumeOptions(labels={EMPTY_LABEL: EMPTY_ALLOWED})
    )
    template = TaskSpec(container_spec=ContainerSpec(image="db:1", mounts=[mount]))
    cluster.create("db", replace(spec(3), task_template=template))
    cluster.work()
    assert len(running_nodes(cluster)) == 3


def test_global_services_have_data_on_each_node(cluster: Simulation) -> None:
    cluster.create("db", replace(spec(), mode=ServiceMode(global_=Global())))
    cluster.work()
    assert len(running_nodes(cluster)) == 3


def test_task_runs_on_node_with_preexisting_volume(cluster: Simulation) -> None:
    report_volumes(cluster, node0=[], node1=["shop_data"], node2=[])
    cluster.create("db", spec())
    cluster.work()
    assert running_nodes(cluster) == {"node1"}


def test_removing_primary_node_places_volume_on_another_node(cluster: Simulation) -> None:
    cluster.create("db", spec())
    cluster.work()
    (primary,) = running_nodes(cluster)
    take_node_down(cluster, primary)
    node = cluster.view.get(Node, primary)
    assert node is not None
    cluster.commit(DeleteObject(node))
    cluster.advance(60)
    (other,) = running_nodes(cluster)
    assert other != primary
    (placement,) = cluster.view.all(VolumePlacement)
    assert (placement.primary, placement.epoch) == (other, 2)
    assert cluster.view.get(Service, "db") is not None


def test_swarm_service_tasks_prefer_node_with_their_volume(cluster: Simulation) -> None:
    """The preference applies at creation and on updates, but tasks do not wait for the node if it is down."""
    report_volumes(cluster, node0=[], node1=["shop_data"], node2=[])
    cluster.create("db", spec(labels={}))
    cluster.work()
    assert running_nodes(cluster) == {"node1"}
    cluster.update("db", replace(spec(labels={}), task_template=replace(spec().task_template, force_update=1)))
    cluster.advance(30)
    assert running_nodes(cluster) == {"node1"}
    take_node_down(cluster, "node1")
    assert running_nodes(cluster) <= {"node0", "node2"}
    assert len(running_nodes(cluster)) == 1
    (stranded,) = [
        (task.slot, name, node.id) for task, name, node in find_stranded_volumes(cluster.view, cluster.service("db"))
    ]
    assert stranded == (1, "shop_data", "node1")


def test_replacement_prefers_the_node_with_its_writable_bind_mount(cluster: Simulation) -> None:
    mount = Mount(type="bind", source="/srv/db", target="/data")
    template = TaskSpec(container_spec=ContainerSpec(image="db:1", mounts=[mount]))
    cluster.create("db", replace(spec(), task_template=template))
    cluster.work()
    (first,) = running_nodes(cluster)
    busy = TaskSpec(container_spec=ContainerSpec(image="web:1"), placement=Placement(constraints=[f"node.id=={first}"]))
    cluster.create("web", replace(spec(3), name="web", task_template=busy))
    cluster.work()
    cluster.update("db", replace(spec(), task_template=replace(template, force_update=1)))
    cluster.advance(30)
    assert running_nodes(cluster) == {first}


def test_swarm_service_replicas_spread_despite_existing_volume(cluster: Simulation) -> None:
    report_volumes(cluster, node0=[], node1=["shop_data"], node2=[])
    cluster.create("db", spec(3, labels={}))
    cluster.work()
    assert len(running_nodes(cluster)) == 3


def test_cluster_setting_pins_all_services_to_their_volumes(cluster: Simulation) -> None:
    (settings,) = cluster.view.all(Cluster)
    cluster.commit(PutObject(replace(settings, places_all_volumes=True)))
    cluster.create("db", spec(3, labels={}))
    cluster.work()
    assert len(running_nodes(cluster)) == 1


@pytest.mark.parametrize(("places_all_volumes", "running_count"), [(False, 2), (True, 1)])
def test_enabling_volume_placement_forces_stop_first_updates(
    cluster: Simulation, places_all_volumes: bool, running_count: int
) -> None:
    start_first_spec = replace(spec(labels={}), update_config=UpdateConfig(order="start-first"))
    cluster.create("db", start_first_spec)
    cluster.work()
    (settings,), (old,) = cluster.view.all(Cluster), cluster.running("db")
    cluster.commit(PutObject(replace(settings, places_all_volumes=places_all_volumes)))
    cluster.respecify(
        "db", replace(start_first_spec, task_template=replace(start_first_spec.task_template, force_update=1))
    )
    cluster.settle()
    assert sum(task.desired_state == "running" for task in cluster.tasks("db")) == running_count
    cluster.work()
    assert [task.id != old.id for task in cluster.running("db")] == [True]


def test_task_waits_for_node_lost_before_reporting_new_volume(cluster: Simulation) -> None:
    report_volumes(cluster, node0=[], node1=[], node2=[])
    cluster.create("db", spec())
    cluster.work()
    (primary,) = running_nodes(cluster)
    cluster.set_node(primary, state="down")
    cluster.advance(60)
    assert running_nodes(cluster) <= {primary}
    report_volumes(cluster, **{primary: ["shop_data"]})
    cluster.set_node(primary, state="ready")
    cluster.advance(60)
    assert running_nodes(cluster) == {primary}


def test_volume_names_are_case_sensitive(cluster: Simulation) -> None:
    cluster.create("db", spec(volume="ShopData"))
    cluster.work()
    [placement] = cluster.view.find(VolumePlacement, "name", "ShopData")
    assert running_nodes(cluster) == {placement.primary}
    assert cluster.view.find(VolumePlacement, "name", "shopdata") == []


@pytest.mark.parametrize(
    ("volume", "count", "warns"), [("data", 3, True), ("data", 1, False), ("data-{{.Task.Slot}}", 3, False)]
)
def test_several_writers_on_one_pinned_volume_get_a_warning(volume: str, count: int, warns: bool) -> None:
    warnings = spec_warnings(Simulation().view, volume_service_spec(volume=volume, count=count))
    assert any("3 tasks write to volume data" in warning for warning in warnings) is warns
