"""Tests that a task starts on a node with its host paths, devices and never-pulled images, in virtual time."""

import pytest
from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.model import Cluster, ContainerSpec, Node, Service, ServiceSpec, TaskSpec, Version
from common.model.container import DeviceMapping
from common.model.service import (
    Dependency,
    EndpointSpec,
    Global,
    NodePin,
    Placement,
    PortConfig,
    Replicated,
    Reservation,
    ResourceRequirements,
    ServiceMode,
)
from common.model.shared import Mount
from common.model.slot_pin import PATH_EMPTY, PATH_MISSING, PATH_NON_EMPTY
from common.reasons import Reason
from manager.findings.empty_paths import list_empty_path_warnings
from manager.scheduling.scheduler.balance import plan_rebalance_moves
from manager.scheduling.scheduler.host_items import REPORT_TIMEOUT
from manager.scheduling.scheduler.usage import NodeLoadCache
from manager.state.services.health import CONVERGING
from manager.state.services.repin import plan_repin
from manager.state.tasks.slots import should_task_run
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.project_specs import with_container
from tests.simulation.volumes import SimulatedVolume, volume_service_spec

DEVICE, MEDIA, DATA, IMAGE = "/dev/ttyUSB0", "/srv/media", "/srv/data", "image:local:1"
KEYS = (DEVICE, MEDIA, DATA, IMAGE)
NODES = ("a", "b", "c")


def spec(*keys: str, name: str = "web", replicas: int = 1, volume: str = "", **placement: object) -> ServiceSpec:
    """Return a service of `shoal up` that needs these items."""
    base = volume_service_spec(name, volume=volume)
    mounts = [*base.task_template.container_spec.mounts]
    mounts += [
        Mount(type="bind", source=key, target=key, read_only=key == MEDIA) for key in (MEDIA, DATA) if key in keys
    ]
    container = ContainerSpec(
        image="local:1",
        pull_policy="never" if IMAGE in keys else "",
        devices=[DeviceMapping(path_on_host=DEVICE)] if DEVICE in keys else [],
        mounts=mounts,
    )
    template = TaskSpec(container_spec=container, placement=Placement(**placement))
    return replace(base, task_template=template, mode=ServiceMode(replicated=Replicated(replicas=replicas)))


def describe(sim: Simulation, id: str, **fields: object) -> None:
    node = sim.view.get(Node, id)
    sim.commit(PutObject(replace(node, description=replace(node.description, **fields))))


def report(sim: Simulation, id: str, *present: str, state: str = PATH_NON_EMPTY) -> None:
    describe(sim, id, host_paths=dict.fromkeys(KEYS, PATH_MISSING) | dict.fromkeys(present, state))
    sim.settle()


def cluster(**present: list[str] | None) -> Simulation:
    """Return three nodes, which have the given items. One with None has not reported yet."""
    sim = Simulation()
    for id in NODES:
        sim.add_node(id)
        describe(sim, id, unchecked_host_paths=[])
        if (keys := present.get(id, [])) is not None:
            report(sim, id, *keys)
    return sim


def nodes_of(sim: Simulation, service: str = "web") -> list[str]:
    return sorted(task.node_id for task in sim.running(service))


def deploy(sim: Simulation, service: ServiceSpec) -> list[str]:
    """Create the service, and return its nodes without letting time pass."""
    sim.create(service.name, service)
    sim.work()
    return nodes_of(sim, service.name)


def pending_error(sim: Simulation, service: str = "web") -> str:
    (error,) = {task.status.err for task in sim.tasks(service) if should_task_run(task) and not task.node_id}
    return error


@pytest.mark.parametrize("key", KEYS)
@pytest.mark.parametrize("holder", NODES)
def test_first_task_starts_on_the_node_with_its_item(key: str, holder: str) -> None:
    assert deploy(cluster(**{holder: [key]}), spec(key, volume="data")) == [holder]


@pytest.mark.parametrize("key", [DEVICE, MEDIA, IMAGE])
def test_replicas_spread_over_the_nodes_with_their_item(key: str) -> None:
    assert deploy(cluster(b=[key], c=[key]), spec(key, replicas=4)) == ["b", "b", "c", "c"]


@pytest.mark.parametrize("key", [DEVICE, MEDIA, IMAGE])
def test_item_that_no_node_has_restricts_nothing(key: str) -> None:
    assert deploy(cluster(), spec(key, replicas=3)) == ["a", "b", "c"]


def test_writable_path_does_not_restrict_several_replicas() -> None:
    assert deploy(cluster(c=[DATA]), spec(DATA, replicas=3, max_replicas=1)) == ["a", "b", "c"]


@pytest.mark.parametrize("key", [DATA, MEDIA])
def test_task_starts_where_a_user_has_created_its_empty_directory(key: str) -> None:
    sim = cluster()
    report(sim, "c", key, state=PATH_EMPTY)
    assert deploy(sim, spec(key)) == ["c"]


def test_content_wins_over_an_empty_writable_directory() -> None:
    sim = cluster(b=[DATA])
    report(sim, "a", DATA, state=PATH_EMPTY)
    assert deploy(sim, spec(DATA)) == ["b"]


@pytest.mark.parametrize(("key", "expected"), [(DATA, ["a"]), (MEDIA, [])])
def test_empty_directory_is_required_only_if_it_is_read_only(key: str, expected: list[str]) -> None:
    sim = cluster()
    report(sim, "c", key, state=PATH_EMPTY)
    describe(sim, "c", resources=replace(sim.view.get(Node, "c").description.resources, memory_bytes=1))
    service = spec(key)
    needs = ResourceRequirements(reservations=Reservation(memory_bytes=1 << 24))
    assert deploy(sim, replace(service, task_template=replace(service.task_template, resources=needs))) == expected


def test_bind_mounted_device_counts_as_a_device() -> None:
    container = ContainerSpec(image="web:1", mounts=[Mount(type="bind", source=DEVICE, target=DEVICE)])
    assert deploy(cluster(c=[DEVICE]), replace(spec(), task_template=TaskSpec(container_spec=container))) == ["c"]


@pytest.mark.parametrize("path", ["/dev/shm", "/dev/mqueue/", "/dev/hugepages", "/dev/log"])
def test_path_below_dev_that_is_no_device_restricts_nothing(path: str) -> None:
    sim = cluster()
    for id, state in zip(NODES, (PATH_EMPTY, PATH_MISSING, PATH_NON_EMPTY), strict=True):
        describe(sim, id, host_paths={path.rstrip("/"): state})
    container = ContainerSpec(
        image="web:1", mounts=[Mount(type="bind", source=path, target=path)], devices=[DeviceMapping(path_on_host=path)]
    )
    assert deploy(sim, replace(spec(replicas=3), task_template=TaskSpec(container_spec=container))) == ["a", "b", "c"]


@pytest.mark.parametrize("key", [DEVICE, MEDIA, IMAGE])
def test_existing_data_outranks_other_items(key: str) -> None:
    assert deploy(cluster(b=[DATA], c=[key]), spec(DATA, key)) == ["b"]


def test_shared_path_restricts_nothing() -> None:
    sim = cluster(c=[MEDIA])
    sim.commit(PutObject(replace(sim.view.get(Cluster, "cluster"), shared_paths=["/srv"])))
    assert deploy(sim, spec(MEDIA, replicas=3)) == ["a", "b", "c"]


def test_swarm_and_global_services_ignore_their_items() -> None:
    sim = cluster(b=None, c=[*KEYS])
    assert deploy(sim, replace(spec(*KEYS, replicas=3), labels={})) == ["a", "b", "c"]
    assert deploy(sim, replace(spec(*KEYS, name="agent"), mode=ServiceMode(global_=Global()))) == ["a", "b", "c"]


def test_constraints_win_over_items() -> None:
    assert deploy(cluster(c=[*KEYS]), spec(*KEYS, constraints=["node.id!=c"])) == ["a"]


def test_items_on_different_nodes_are_ranked_instead_of_blocking_the_task() -> None:
    assert deploy(cluster(a=[MEDIA], b=[DATA], c=[DEVICE]), spec(MEDIA, DEVICE)) == ["c"]
    assert deploy(cluster(a=[MEDIA], b=[DEVICE], c=[DEVICE, MEDIA]), spec(*KEYS)) == ["c"]


def test_task_waits_for_a_slow_report_and_names_it() -> None:
    sim = cluster(c=None)
    assert deploy(sim, spec(MEDIA)) == []
    assert sim.health().state == CONVERGING
    assert sim.health().reason == f"waiting for the nodes to report whether they have read-only host path {MEDIA}"

    report(sim, "c", MEDIA)
    sim.work()
    assert nodes_of(sim) == ["c"]


def test_silent_node_delays_a_task_briefly_and_is_chosen_last() -> None:
    sim = cluster(a=None, c=[DEVICE])
    assert deploy(sim, spec(DEVICE)) == []
    sim.advance(REPORT_TIMEOUT.total_seconds() + 0.1)
    assert nodes_of(sim) == ["c"]


def test_node_that_cannot_report_is_neither_awaited_nor_excluded() -> None:
    sim = cluster(a=None, c=[*KEYS])
    describe(sim, "a", unchecked_host_paths=[MEDIA])
    assert deploy(sim, spec(MEDIA, replicas=2, max_replicas=1)) == ["a", "c"]


@pytest.mark.parametrize("key", KEYS)
@pytest.mark.parametrize("is_hung", [False, True])
def test_node_without_a_result_outranks_those_that_lack_the_item(key: str, is_hung: bool) -> None:
    sim = cluster(c=None)
    describe(sim, "c", unchecked_host_paths=[key] if is_hung else [])
    deploy(sim, spec(key))
    sim.advance(REPORT_TIMEOUT.total_seconds() + 0.1)
    assert nodes_of(sim) == ["c"]


def test_node_that_may_have_the_data_outranks_one_with_the_device() -> None:
    sim = cluster(a=[DEVICE], c=None)
    deploy(sim, spec(DATA, DEVICE))
    sim.advance(REPORT_TIMEOUT.total_seconds() + 0.1)
    assert nodes_of(sim) == ["c"]


def list_warnings(sim: Simulation) -> list[str]:
    return [*list_empty_path_warnings(sim.view, sim.service("web"))]


@pytest.mark.parametrize("change", [{"state": "down"}, {"availability": "pause"}], ids=["down", "paused"])
def test_warning_names_an_unavailable_node_that_may_have_the_data(change: dict[str, str]) -> None:
    sim = cluster(c=None)
    sim.set_node("c", **change)
    assert deploy(sim, spec(DATA)) == ["a"]
    report(sim, "a", DATA)
    (warning,) = list_warnings(sim)
    assert f"empty host path {DATA} on node a, and that path could not be checked on node c" in warning

    report(sim, "c", DATA)
    (warning,) = list_warnings(sim)
    assert "has content on node c" in warning

    report(sim, "c")
    assert list_warnings(sim) == []


def test_warning_names_the_path_whose_content_is_on_another_node_until_a_repin() -> None:
    sim = cluster(a=[DATA], b=[MEDIA])
    mounts = [Mount(type="bind", source=path, target=path) for path in (DATA, MEDIA)]
    deploy(sim, replace(spec(), task_template=TaskSpec(container_spec=ContainerSpec(image="db:1", mounts=mounts))))
    report(sim, "a", DATA, MEDIA)
    (warning,) = list_warnings(sim)
    assert f"empty host path {MEDIA} on node a, but that path has content on node b" in warning

    sim.commit(*plan_repin(sim.view, "web", sim.view.get(Node, "b")).changes)
    sim.advance(60)
    assert list_warnings(sim) == []


def test_no_warning_names_a_node_that_is_excluded_or_got_its_content_later() -> None:
    sim = cluster(c=[DATA])
    assert deploy(sim, spec(DATA, constraints=["node.id!=c"])) == ["a"]
    report(sim, "b", DATA)
    assert list_warnings(sim) == []


def project_service(*, optional: bool, read_only: bool = False) -> ServiceSpec:
    """Return a service that was deployed from a shell on node b, and mounts its project's directory DATA and MEDIA."""
    service = spec(pinned=NodePin(node_id="b", optional=optional))
    mounts = [Mount(type="bind", source=path, target=path, read_only=read_only) for path in (DATA, MEDIA)]
    return with_container(service, mounts=mounts)


@pytest.mark.parametrize("read_only", [False, True])
@pytest.mark.parametrize("project_state", [PATH_MISSING, PATH_EMPTY])
def test_service_without_project_files_starts_and_stays_with_its_host_path(read_only: bool, project_state: str) -> None:
    sim = cluster(c=[MEDIA])
    report(sim, "b", DATA, state=project_state)
    service = project_service(optional=True, read_only=read_only)
    assert deploy(sim, service) == ["c"]
    assert list_warnings(sim) == []

    sim.update("web", with_container(service, env=["VERSION=2"]))
    sim.advance(120)
    assert nodes_of(sim) == ["c"]


@pytest.mark.parametrize("read_only", [False, True])
def test_service_starts_on_its_projects_node_if_no_node_has_its_host_path(read_only: bool) -> None:
    assert deploy(cluster(), project_service(optional=True, read_only=read_only)) == ["b"]


@pytest.mark.parametrize(("media", "expected"), [([], "b"), ([MEDIA], "c")])
def test_first_member_of_a_group_follows_the_optional_pin_of_a_later_one(media: list[str], expected: str) -> None:
    sim = cluster(c=media)
    deploy_in_order(
        sim, spec(name="db", volume="data"), spec(MEDIA, volume="data", pinned=NodePin(node_id="b", optional=True))
    )
    sim.advance(60)
    assert nodes_of(sim, "db") == nodes_of(sim) == [expected]


@pytest.mark.parametrize("read_only", [False, True])
@pytest.mark.parametrize("reports_late", [False, True])
def test_warning_names_the_host_path_of_a_service_with_project_files(read_only: bool, reports_late: bool) -> None:
    sim = cluster(b=None if reports_late else [DATA], c=[MEDIA])
    assert deploy(sim, project_service(optional=False, read_only=read_only)) == ["b"]
    report(sim, "b", DATA)
    (warning,) = list_warnings(sim)
    assert f"empty host path {MEDIA} on node b, but that path has content on node c" in warning

    report(sim, "b", DATA, MEDIA)  # only the task itself fills a writable path
    assert list_warnings(sim) == ([] if read_only else [warning])


@pytest.mark.parametrize("old", [spec(volume="data"), spec(DATA)], ids=["volume", "host path"])
def test_warning_names_a_read_only_path_that_an_update_adds(old: ServiceSpec) -> None:
    sim = cluster()
    assert deploy(sim, old) == ["a"]
    report(sim, "c", MEDIA)
    mounts = [*old.task_template.container_spec.mounts, *spec(MEDIA).task_template.container_spec.mounts[-1:]]
    sim.update("web", with_container(old, mounts=mounts))
    sim.advance(120)
    (warning,) = list_warnings(sim)
    assert warning.endswith("has content on node c. If the service needs it, copy the content to node a")


def test_task_without_items_or_without_a_choice_does_not_wait() -> None:
    sim = cluster(a=None, b=None, c=None)
    assert deploy(sim, spec(name="plain")) == ["a"]
    assert deploy(sim, spec(*KEYS, constraints=["node.id==c"])) == ["c"]


def test_task_waits_for_a_full_node_with_its_item() -> None:
    sim = cluster(c=[DEVICE])
    assert deploy(sim, spec(DEVICE, replicas=2, max_replicas=1)) == ["c"]
    assert f"device {DEVICE} is on node c" in pending_error(sim)

    report(sim, "a", DEVICE)
    sim.work()
    assert nodes_of(sim) == ["a", "c"]


def test_task_waits_for_a_down_node_with_its_item() -> None:
    sim = cluster(c=[DATA])
    sim.set_node("c", state="down")
    assert deploy(sim, spec(DATA)) == []
    assert f"host path {DATA} is on node c (down)" in pending_error(sim)
    assert sim.health().cause == Reason.NODE_DOWN


def test_drained_node_counts_only_for_a_service_that_has_run_there() -> None:
    sim = cluster(c=[DEVICE])
    deploy(sim, spec(DEVICE))
    sim.set_node("c", availability="drain")
    sim.advance(60)
    assert f"device {DEVICE} is on node c" in pending_error(sim)
    assert deploy(sim, spec(DEVICE, name="new")) == ["a"]

    sim.set_node("c", availability="active")
    sim.advance(60)
    assert nodes_of(sim) == ["c"]


@pytest.mark.parametrize("volume", ["", "data"])
def test_drain_moves_a_task_to_another_node_with_its_item(volume: str) -> None:
    sim = cluster(a=[DEVICE], c=[DEVICE])
    assert deploy(sim, spec(DEVICE, volume=volume)) == ["a"]
    simulated = SimulatedVolume(sim)
    sim.set_node("a", availability="drain")
    for _ in range(6):
        if volume:
            simulated.run_round()
        sim.advance(40)
    assert nodes_of(sim) == ["c"]


def run_volume_rounds(sim: Simulation, volume: SimulatedVolume) -> None:
    for _ in range(6):
        volume.run_round()
        sim.advance(40)


@pytest.mark.parametrize("key", [DEVICE, IMAGE])
def test_volume_stays_on_the_only_node_with_an_item_until_a_constraint_excludes_it(key: str) -> None:
    sim = cluster(a=[key])
    deploy(sim, spec(key, volume="data"))
    volume = SimulatedVolume(sim)
    sim.set_node("a", availability="drain")
    run_volume_rounds(sim, volume)
    assert volume.placement.primary == "a"

    sim.set_node("a", availability="active")
    run_volume_rounds(sim, volume)
    assert nodes_of(sim) == ["a"]

    sim.update("web", spec(key, volume="data", constraints=["node.id==b"]))
    run_volume_rounds(sim, volume)
    assert volume.placement.primary == "b"


@pytest.mark.parametrize("key", KEYS)
def test_running_task_stays_when_another_node_gets_its_item(key: str) -> None:
    sim = cluster()
    deploy(sim, spec(key))
    before = sim.running("web")
    report(sim, "c", key)
    sim.change_leader()
    sim.advance(3600)
    assert [task.id for task in sim.running("web")] == [task.id for task in before]


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (spec(), spec(DEVICE), "c"),
        (spec(), spec(MEDIA), "c"),
        (spec(MEDIA), spec(MEDIA, IMAGE), "c"),
        (spec(volume="data"), spec(MEDIA, volume="data"), "a"),
        (spec(DATA), spec(DATA, MEDIA), "a"),
    ],
)
def test_update_follows_the_items_unless_the_task_has_data(old: ServiceSpec, new: ServiceSpec, expected: str) -> None:
    sim = cluster()
    assert deploy(sim, old) == ["a"]
    report(sim, "c", *KEYS)
    sim.update("web", new)
    sim.advance(120)
    assert nodes_of(sim) == [expected]


@pytest.mark.parametrize(("max_replicas", "expected"), [(0, ["c", "c", "c"]), (1, ["a", "b", "c"])])
def test_slot_that_ran_without_its_path_keeps_its_node_as_a_last_resort(max_replicas: int, expected: list[str]) -> None:
    sim = cluster()
    service = spec(MEDIA, replicas=3, max_replicas=max_replicas)
    deploy(sim, service)
    report(sim, "c", MEDIA)
    sim.update("web", replace(service, task_template=replace(service.task_template, force_update=1)))
    sim.advance(300)
    assert nodes_of(sim) == expected
    assert sim.service("web").update_status.state == "completed"


def test_repin_overrides_a_read_only_path_on_a_healthy_node() -> None:
    sim = cluster(c=[MEDIA])
    deploy(sim, spec(MEDIA))
    sim.commit(*plan_repin(sim.view, "web", sim.view.get(Node, "b")).changes)
    sim.advance(60)
    assert nodes_of(sim) == ["b"]


def deploy_in_order(sim: Simulation, first: ServiceSpec, second: ServiceSpec) -> None:
    """Create two services of one stack, of which the second depends on the first."""
    second = replace(second, depends_on=[Dependency(service=first.name, condition="started")])
    for each in (first, second):
        in_stack = replace(each, name=f"home_{each.name}", labels={**each.labels, STACK_LABEL: "home"})
        sim.commit(PutObject(Service(id=each.name, spec=in_stack, spec_version=Version(index=1))))
    sim.settle()
    sim.work()


def with_loopback_port(service: ServiceSpec, number: int) -> ServiceSpec:
    port = PortConfig(target_port=80, published_port=number, publish_mode="host", host_ip="127.0.0.1")
    return replace(service, endpoint_spec=EndpointSpec(ports=[port]))


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (spec(name="db", volume="data"), spec(DEVICE, volume="data")),
        (spec(DATA, name="db"), spec(DATA, DEVICE)),
        (with_loopback_port(spec(name="db"), 81), with_loopback_port(spec(DEVICE), 82)),
    ],
    ids=["volume", "host path", "loopback"],
)
def test_first_member_of_a_group_starts_where_a_later_one_has_its_item(first: ServiceSpec, second: ServiceSpec) -> None:
    sim = cluster(c=None)
    deploy_in_order(sim, first, second)
    assert nodes_of(sim, "db") == []

    report(sim, "c", DEVICE)
    sim.advance(60)
    assert nodes_of(sim, "db") == nodes_of(sim) == ["c"]


def test_loopback_group_starts_on_the_node_that_may_have_its_data() -> None:
    sim = cluster(c=None)
    deploy_in_order(sim, with_loopback_port(spec(name="db"), 81), with_loopback_port(spec(DATA), 82))
    sim.advance(60)
    assert nodes_of(sim, "db") == nodes_of(sim) == ["c"]


def test_constraint_of_a_later_member_wins_over_an_item() -> None:
    sim = cluster(c=[MEDIA])
    deploy_in_order(sim, spec(MEDIA, name="db", volume="data"), spec(volume="data", constraints=["node.id==b"]))
    sim.advance(60)
    assert nodes_of(sim, "db") == nodes_of(sim) == ["b"]


def test_error_does_not_name_the_path_of_another_service() -> None:
    sim = cluster(c=[MEDIA])
    sim.set_node("c", state="down")
    deploy_in_order(sim, spec(name="db", volume="data"), spec(MEDIA, volume="data"))
    assert "node c (down)" in pending_error(sim, "db")
    assert MEDIA not in pending_error(sim, "db")


def test_rebalancing_uses_only_the_nodes_with_the_item() -> None:
    sim = cluster(a=[IMAGE])
    deploy(sim, spec(IMAGE, replicas=4))
    report(sim, "c", IMAGE)
    moves = plan_rebalance_moves(sim.view, NodeLoadCache().node_loads(sim.view), 1000)
    assert [move.node_id for move in moves] == ["c", "c"]
