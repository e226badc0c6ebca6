"""Tests the placement of tasks that request GPUs, other CDI devices or generic resources."""

from collections import Counter

import pytest
from msgspec.structs import replace

from common.model import ContainerSpec, Node, ServiceMode, ServiceSpec
from common.model.container import DeviceMapping
from common.model.service import Global, Replicated, Reservation, ResourceRequirements, TaskDeviceRequest
from common.model.shared import DiscreteGenericResource, GenericResource
from common.model.slot_pin import PATH_MISSING, PATH_NON_EMPTY
from common.specs.node_resources import parse_node_resources
from manager.store.base import PutObject
from manager.validation.spec_warnings import spec_warnings
from tests.simulation.cluster import Simulation, template

ONE_GPU = ["nvidia.com/gpu=0", "nvidia.com/gpu=GPU-a", "nvidia.com/gpu=all"]
TWO_GPUS = [*ONE_GPU, "nvidia.com/gpu=1", "nvidia.com/gpu=GPU-b"]


def set_devices(cluster: Simulation, id: str, devices: list[str] | None, offers: tuple[str, ...] = ()) -> None:
    node = cluster.view.get(Node, id)
    resources = replace(node.description.resources, generic_resources=parse_node_resources(offers))
    cluster.commit(
        PutObject(replace(node, description=replace(node.description, devices=devices, resources=resources)))
    )


@pytest.fixture
def cluster() -> Simulation:
    simulation = Simulation()
    for id, devices in {"plain": [], "one": ONE_GPU, "two": TWO_GPUS}.items():
        simulation.add_node(id)
        set_devices(simulation, id, devices)
    return simulation


def gpus(count: int = 0, **fields: object) -> TaskDeviceRequest:
    return TaskDeviceRequest(count=count, capabilities=[["gpu"]], **fields)


def create(cluster: Simulation, name: str, replicas: int | None, *requests: TaskDeviceRequest, **reserved: int) -> None:
    """Create a service, which is global if `replicas` is None."""
    generic = [GenericResource(discrete=DiscreteGenericResource(kind=kind, value=n)) for kind, n in reserved.items()]
    task = replace(
        template(resources=ResourceRequirements(reservations=Reservation(generic_resources=generic))),
        container_spec=ContainerSpec(image="model", device_requests=[*requests]),
    )
    mode = ServiceMode(replicated=Replicated(replicas=replicas)) if replicas else ServiceMode(global_=Global())
    cluster.create(name, ServiceSpec(name=name, task_template=task, mode=mode))


def nodes(cluster: Simulation, service: str) -> set[str]:
    return {task.node_id for task in cluster.tasks(service)}


def users_per_resource(cluster: Simulation, *services: str) -> Counter[tuple[str, str]]:
    tasks = (task for service in services for task in cluster.tasks(service))
    return Counter((task.node_id, given.named.value) for task in tasks for given in task.assigned_generic_resources)


@pytest.mark.parametrize("replicas", [4, None])
@pytest.mark.parametrize(
    ("request_", "expected"),
    [
        (gpus(-1), {"one", "two"}),
        (gpus(1, driver="nvidia"), {"one", "two"}),
        (gpus(2), {"two"}),
        (gpus(device_ids=["GPU-b"]), {"two"}),
        (TaskDeviceRequest(driver="cdi", device_ids=["nvidia.com/gpu=1"]), {"two"}),
    ],
)
def test_tasks_run_only_on_nodes_with_the_devices(cluster, request_, expected, replicas) -> None:
    create(cluster, "model", replicas, request_)
    assert nodes(cluster, "model") == expected


@pytest.mark.parametrize(
    ("request_", "missing"),
    [
        (gpus(3), "3 GPUs"),
        (gpus(-1, driver="amd"), "any amd GPU"),
        (gpus(device_ids=["7"]), "GPU 7"),
        (TaskDeviceRequest(driver="cdi", device_ids=["vendor.com/camera=front"]), "vendor.com/camera=front"),
    ],
)
def test_pending_task_names_the_missing_device(cluster, request_, missing) -> None:
    create(cluster, "model", 1, request_)
    (task,) = cluster.tasks("model")
    assert task.status.err == f"no suitable node (no node has a CDI spec for {missing})"


def test_pending_task_starts_when_a_node_gains_the_device(cluster: Simulation) -> None:
    create(cluster, "model", 1, gpus(-1, driver="amd"))
    set_devices(cluster, "plain", ["amd.com/gpu=0", "amd.com/gpu=all"])
    cluster.settle()
    assert nodes(cluster, "model") == {"plain"}


@pytest.mark.parametrize("replicas", [1, None])
def test_running_task_survives_the_loss_of_its_cdi_spec(cluster: Simulation, replicas: int | None) -> None:
    create(cluster, "model", replicas, gpus(2))
    cluster.advance(10)
    (task,) = cluster.running("model")

    set_devices(cluster, "two", [])
    cluster.advance(60)
    assert cluster.running("model") == [task]


def test_node_of_an_earlier_release_is_eligible_and_chooses_its_own_gpus(cluster: Simulation) -> None:
    set_devices(cluster, "plain", None)
    create(cluster, "model", 1, gpus(3))
    assert (nodes(cluster, "model"), users_per_resource(cluster, "model")) == ({"plain"}, {})


def test_gpus_are_shared_only_when_none_is_idle(cluster: Simulation) -> None:
    create(cluster, "filler", 3, gpus(device_ids=["GPU-b"]))  # by task count, node "one" is the better choice
    for name in "abc":
        create(cluster, name, 1, gpus(1))
    assert [*users_per_resource(cluster, *"abc").values()] == [1, 1, 1]
    create(cluster, "d", 1, gpus(1))
    assert sorted(users_per_resource(cluster, *"abcd").values()) == [1, 1, 2]


def test_named_resources_are_reserved_exclusively_and_released(cluster: Simulation) -> None:
    set_devices(cluster, "two", TWO_GPUS, ("gpu=nvidia.com/gpu=0", "gpu=nvidia.com/gpu=1"))
    create(cluster, "trainer", 2, gpu=1)
    assert users_per_resource(cluster, "trainer") == {("two", "nvidia.com/gpu=0"): 1, ("two", "nvidia.com/gpu=1"): 1}
    create(cluster, "waiting", 1, gpu=2)
    assert nodes(cluster, "waiting") == {""}
    cluster.remove("trainer")
    cluster.work()
    cluster.settle()
    assert len(users_per_resource(cluster, "waiting")) == 2


def test_counted_resources_limit_placement(cluster: Simulation) -> None:
    set_devices(cluster, "plain", [], ("license=5",))
    create(cluster, "solver", 3, license=2)
    assert Counter(task.node_id for task in cluster.tasks("solver")) == {"plain": 2, "": 1}


def set_runtimes(cluster: Simulation, **runtimes: list[str] | None) -> None:
    for node in [*cluster.view.all(Node)]:
        description = replace(node.description, runtimes=runtimes.get(node.id, ["crun"]))
        cluster.commit(PutObject(replace(node, description=description)))


def spec_with_runtime(runtime: str, *env: str) -> ServiceSpec:
    task = replace(template(), container_spec=ContainerSpec(image="model", runtime=runtime, env=[*env]))
    return ServiceSpec(name="model", task_template=task, mode=ServiceMode(global_=Global()))


@pytest.mark.parametrize(
    ("env", "plain_runtimes", "expected"),
    [
        ("A=1", ["crun"], "one two"),
        ("NVIDIA_VISIBLE_DEVICES=1", ["crun"], "two"),
        ("NVIDIA_VISIBLE_DEVICES=void", ["crun"], "plain one two"),
        ("NVIDIA_VISIBLE_DEVICES=1", ["nvidia"], "plain two"),
        ("NVIDIA_VISIBLE_DEVICES=1", None, "plain two"),
    ],
)
def test_nvidia_runtime_selects_the_nodes_with_gpus(cluster, env, plain_runtimes, expected) -> None:
    set_runtimes(cluster, plain=plain_runtimes)
    cluster.create("model", spec_with_runtime("nvidia", env))
    assert nodes(cluster, "model") == {*expected.split()}


@pytest.mark.parametrize(
    ("runtime", "plain_runtimes", "warns"),
    [("runsc", ["crun"], True), ("runsc", ["runsc"], False), ("runsc", None, False), ("nvidia", ["crun"], False)],
)
def test_runtime_that_no_node_has_is_a_warning(cluster, runtime, plain_runtimes, warns) -> None:
    set_runtimes(cluster, plain=plain_runtimes)
    warnings = spec_warnings(cluster.view, spec_with_runtime(runtime))
    assert any(f"no node has the runtime '{runtime}'" in text for text in warnings) == warns


@pytest.mark.parametrize(("state", "warns"), [(PATH_MISSING, True), (PATH_NON_EMPTY, False)])
def test_privileged_service_is_warned_about_a_device_that_no_node_has(cluster, state, warns) -> None:
    for node in [*cluster.view.all(Node)]:
        reports = {"/dev/stick": state if node.id == "one" else PATH_MISSING}
        cluster.commit(PutObject(replace(node, description=replace(node.description, host_paths=reports))))
    device = DeviceMapping(path_on_host="/dev/stick", path_in_container="/dev/zigbee")
    task = replace(template(), container_spec=ContainerSpec(image="hub", privileged=True, devices=[device]))
    warnings = spec_warnings(cluster.view, ServiceSpec(name="hub", task_template=task))
    assert any("no node has the device '/dev/stick'" in text for text in warnings) == warns
