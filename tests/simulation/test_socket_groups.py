"""Tests that a `shoal up` stack that mounts Docker's socket runs on one node, in virtual time."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL, STACK_LABEL
from common.model import ContainerSpec, Service, ServiceMode, ServiceSpec, Task, TaskSpec, Version
from common.model.service import Global, Placement, Replicated, Reservation, ResourceRequirements, TaskRestartPolicy
from common.model.shared import Mount
from manager.findings.data_locations import data_location_findings
from manager.scheduling.scheduler.balance import plan_rebalance_moves
from manager.scheduling.scheduler.usage import NodeLoadCache
from manager.stacks.services.one_off import OneOffOptions, derive_one_off_spec
from manager.store.base import PutObject
from manager.validation.spec_warnings import spec_warnings
from tests.simulation.cluster import Simulation
from tests.simulation.volumes import SimulatedVolume, volume_service_spec

NODES = ("node0", "node1", "node2")
LABELS = {COMPOSE_MODE_LABEL: "", STACK_LABEL: "shop"}
OTHER_NODES_NOTE = "does not see those on other nodes"
SOCKET = Mount(type="bind", source="/var/run/docker.sock", target="/var/run/docker.sock", read_only=True)


@pytest.fixture
def cluster() -> Simulation:
    simulation = Simulation()
    for id in NODES:
        simulation.add_node(id)
    return simulation


def service(name: str, *mounts: Mount, count: int = 1, **placement: Any) -> ServiceSpec:
    template = TaskSpec(
        container_spec=ContainerSpec(image="app:1", mounts=[*mounts]),
        placement=Placement(**placement),
    )
    mode = ServiceMode(replicated=Replicated(replicas=count))
    return ServiceSpec(name=name, labels=LABELS, task_template=template, mode=mode)


def with_template(spec: ServiceSpec, **changes: Any) -> ServiceSpec:
    return replace(spec, task_template=replace(spec.task_template, **changes))


def database(name: str, **labels: str) -> ServiceSpec:
    return replace(volume_service_spec(name, f"{name}-data", **labels), labels=LABELS)


def deploy(cluster: Simulation, *specs: ServiceSpec) -> None:
    """Create the services in one transaction, as a deploy does."""
    cluster.commit(*(PutObject(Service(id=spec.name, spec=spec, spec_version=Version(index=1))) for spec in specs))
    cluster.advance(30)


def deploy_stack(cluster: Simulation, *others: ServiceSpec) -> str:
    """Deploy a stack with a proxy that mounts the socket, and return its node."""
    deploy(cluster, service("web", count=3), *others, service("proxy", SOCKET))
    (home,) = used_nodes(cluster)
    return home


def nodes_of(cluster: Simulation, id: str) -> set[str]:
    return {task.node_id for task in cluster.running(id)}


def used_nodes(cluster: Simulation) -> set[str]:
    """Return the nodes of all services, each of which must be running."""
    nodes = [nodes_of(cluster, service.id) for service in cluster.view.all(Service)]
    assert all(nodes)
    return set[str]().union(*nodes)


def warnings(cluster: Simulation) -> list[str]:
    """Return the warnings about the proxy's stack, without the note that every cluster gets."""
    proxy = cluster.service("proxy")
    findings = data_location_findings(cluster.view, proxy)
    at_deploy = [text for text in spec_warnings(cluster.view, proxy.spec) if OTHER_NODES_NOTE not in text]
    return [*at_deploy, *(finding.text for finding in findings)]


def run_volumes(cluster: Simulation, volumes: list[SimulatedVolume]) -> None:
    for _ in range(6):
        for volume in volumes:
            volume.run_round()
        cluster.advance(5)


def test_stack_starts_on_one_node_and_later_tasks_join_it(cluster: Simulation) -> None:
    home = deploy_stack(cluster, database("db"), database("cache"))
    deploy(cluster, service("worker", count=2), database("search"))
    cluster.update("web", with_template(cluster.service("web").spec, force_update=1))
    cluster.advance(120)
    assert used_nodes(cluster) == {home}

    job = derive_one_off_spec(cluster.service("web").spec, OneOffOptions(id="1"))
    cluster.create("job", job)
    assert {task.node_id for task in cluster.view.all(Task)} == {home}
    assert not warnings(cluster)
    assert not plan_rebalance_moves(cluster.view, NodeLoadCache().node_loads(cluster.view), 10)


def test_crash_loop_does_not_leave_the_node(cluster: Simulation) -> None:
    home = deploy_stack(cluster)
    cluster.fails = lambda task: task.service_id == "web"
    for _ in range(12):
        cluster.advance(10)
        assert {task.node_id for task in cluster.tasks("web")} <= {home, ""}


@pytest.mark.parametrize("outage", [{"state": "down"}, {"availability": "drain"}])
def test_stack_without_data_moves_as_a_whole(cluster: Simulation, outage: dict[str, str]) -> None:
    home = deploy_stack(cluster, service("worker"))
    cluster.set_node(home, **outage)
    cluster.advance(60)
    (new_home,) = used_nodes(cluster)
    assert new_home != home

    cluster.set_node(home, state="ready", availability="active")
    cluster.advance(60)
    assert used_nodes(cluster) == {new_home}


def test_stack_returns_to_its_data_after_an_outage(cluster: Simulation) -> None:
    home = deploy_stack(cluster, service("db", Mount(type="bind", source="/srv/db", target="/db")))
    cluster.set_node(home, state="down")
    cluster.advance(60)
    assert nodes_of(cluster, "web") == nodes_of(cluster, "proxy")
    assert len(nodes_of(cluster, "web") - {home}) == 1

    cluster.change_leader()
    cluster.set_node(home, state="ready")
    cluster.advance(60)
    assert used_nodes(cluster) == {home}


@pytest.mark.parametrize(
    ("outage", "labels"),
    [
        ({"availability": "drain"}, {}),
        ({"availability": "drain"}, {"copies": "1"}),
        ({"state": "down"}, {"copies": "1"}),
    ],
)
def test_volumes_leave_a_node_together(cluster: Simulation, outage: dict[str, str], labels: dict[str, str]) -> None:
    home = deploy_stack(cluster, database("db", **labels))
    volumes = [SimulatedVolume(cluster, "db-data")]
    run_volumes(cluster, volumes)
    deploy(cluster, database("cache", **labels))
    volumes.append(SimulatedVolume(cluster, "cache-data"))
    run_volumes(cluster, volumes)

    cluster.set_node(home, **outage)
    cluster.advance(120)
    run_volumes(cluster, volumes)
    (new_home,) = used_nodes(cluster)
    assert new_home != home


@pytest.mark.parametrize("restart", ["any", "none"])
def test_adding_the_socket_gathers_stateless_tasks_at_the_data(cluster: Simulation, restart: str) -> None:
    web = with_template(service("web", count=3), restart_policy=TaskRestartPolicy(condition=restart))
    deploy(cluster, web, database("db"))
    assert used_nodes(cluster) == {*NODES}
    (db,) = cluster.running("db")

    deploy(cluster, service("proxy", SOCKET))
    assert used_nodes(cluster) == {db.node_id}
    assert len(cluster.running("web")) == 3
    assert cluster.running("db") == [db]


def test_task_with_a_writable_mount_is_not_moved(cluster: Simulation) -> None:
    cluster.is_stateless = False
    deploy(cluster, service("web", count=3))
    before = cluster.running("web")
    deploy(cluster, service("proxy", SOCKET))
    assert cluster.running("web") == before
    assert "does not list the containers of web" in warnings(cluster)[0]


def test_stack_with_data_on_several_nodes_keeps_running_with_a_warning(cluster: Simulation) -> None:
    deploy(cluster, database("db"), database("cache"), service("web"))
    before = [cluster.running(id) for id in ("db", "cache", "web")]
    deploy(cluster, service("proxy", SOCKET))
    assert [cluster.running(id) for id in ("db", "cache", "web")] == before
    assert cluster.running("proxy")
    at_deploy, in_doctor = warnings(cluster)
    assert "cannot run on one node, because it has data on nodes node0, node1" in at_deploy
    assert "does not list the containers of" in in_doctor


def test_tasks_that_do_not_fit_stay_on_another_node(cluster: Simulation) -> None:
    resources = ResourceRequirements(reservations=Reservation(nano_cpus=3 * 10**9))
    deploy(cluster, service("proxy", SOCKET), with_template(service("web", count=2), resources=resources))
    assert len(used_nodes(cluster)) == 2
    assert len(cluster.tasks("web")) == 2
    assert warnings(cluster)


@pytest.mark.parametrize(
    ("node_count", "changes", "count"),
    [
        (3, {}, 1),
        (3, {"task_template": service("", SOCKET, constraints=["node.id==node0"]).task_template}, 1),
        (1, {}, 0),
        (3, {"mode": ServiceMode(global_=Global())}, 0),
        (3, {"labels": {STACK_LABEL: "shop"}}, 0),
    ],
)
def test_up_notes_once_that_the_socket_misses_other_nodes(node_count: int, changes: dict[str, Any], count: int) -> None:
    cluster = Simulation()
    for id in NODES[:node_count]:
        cluster.add_node(id)
    specs = [replace(service(name, SOCKET), **changes) for name in ("proxy", "logs")]
    deploy(cluster, *specs)

    notes = [text for spec in specs for text in spec_warnings(cluster.view, spec)]
    assert sum(OTHER_NODES_NOTE in text for text in notes) == count


@pytest.mark.parametrize(
    ("directory", "socket_target", "is_noted"),
    [
        ("/var/run", "", True),
        ("/run/", "", True),
        ("/var/run", "/var/run/docker.sock", True),
        ("/var/run", "/run/docker.sock", True),
        ("/var/run", "/docker.sock", False),
        ("/run/dbus", "", False),
    ],
)
def test_up_notes_that_the_sockets_directory_can_lead_to_docker(
    cluster: Simulation, directory: str, socket_target: str, is_noted: bool
) -> None:
    mounts = [Mount(type="bind", source=directory, target=directory, read_only=True)]
    if socket_target:
        mounts.append(replace(SOCKET, target=socket_target))
    notes = spec_warnings(cluster.view, service("cadvisor", *mounts))
    assert any("leads to Docker" in text for text in notes) == is_noted


def test_constraint_of_one_service_selects_the_node(cluster: Simulation) -> None:
    assert deploy_stack(cluster, service("api", constraints=["node.id==node2"])) == "node2"


def test_placement_settings_take_precedence(cluster: Simulation) -> None:
    constrained = [service(f"on-{id}", constraints=[f"node.id=={id}"]) for id in NODES]
    deploy(cluster, *constrained, service("edge", count=3, max_replicas=1), service("web"), service("proxy", SOCKET))
    assert used_nodes(cluster) == nodes_of(cluster, "edge") == {*NODES}
    assert nodes_of(cluster, "web") == nodes_of(cluster, "proxy")
    assert not warnings(cluster)


@pytest.mark.parametrize(
    "proxy",
    [
        service("proxy", SOCKET, constraints=["node.id==node0"]),
        service("proxy", SOCKET, count=0),
        replace(service("proxy", SOCKET), mode=ServiceMode(global_=Global())),
        replace(service("proxy", SOCKET), labels={STACK_LABEL: "shop"}),
        replace(service("proxy", SOCKET), labels=LABELS | {STACK_LABEL: "other"}),
    ],
)
def test_other_uses_of_the_socket_leave_the_stack_spread(cluster: Simulation, proxy: ServiceSpec) -> None:
    deploy(cluster, proxy, service("web", count=3))
    assert nodes_of(cluster, "web") == {*NODES}
