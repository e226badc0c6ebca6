"""Tests that tasks of `shoal up` stay on the node with their host paths, anonymous volumes and ports, in virtual time."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from common.compose.names import STACK_LABEL, VOLUMES_RENEWED_LABEL
from common.model import (
    Cluster,
    Network,
    NetworkSpec,
    Node,
    PortConfig,
    Service,
    ServiceMode,
    ServiceSpec,
    SlotPin,
    UpdateConfig,
    UpdateStatus,
    Version,
    WebRoute,
)
from common.model.service import NetworkAttachmentConfig, Replicated
from common.model.shared import EXTERNAL_LABEL, Driver, Mount, VolumeOptions
from common.model.slot_pin import AnonymousVolume
from manager.scheduling.scheduler.balance import plan_rebalance_moves
from manager.scheduling.scheduler.eligibility import TaskGroup
from manager.scheduling.scheduler.usage import NodeLoadCache
from manager.state.services.repin import plan_repin
from manager.state.tasks.slots import reported_task_status
from manager.state.volumes.slot_pins import current_slot_pins
from manager.store.base import DeleteObject, PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.project_specs import LOOPBACK, bind, deploy, service, with_container
from tests.simulation.volumes import SimulatedVolume, volume_service_spec

NODES = ("node0", "node1", "node2")


@pytest.fixture
def cluster() -> Simulation:
    simulation = Simulation()
    for id in NODES:
        simulation.add_node(id)
    return simulation


def nodes_of(cluster: Simulation, *ids: str) -> set[str]:
    return {task.node_id for id in ids or ("db",) for task in cluster.running(id)}


def waiting_reason(cluster: Simulation, id: str = "db") -> str:
    (task,) = [
        task
        for task in cluster.tasks(id)
        if reported_task_status(task).state == "pending" and task.desired_state != "shutdown"
    ]
    return task.node_wait_reason or task.status.err


def describe_node(cluster: Simulation, id: str, **changes: Any) -> None:
    node = cluster.view.get(Node, id)
    assert node is not None
    cluster.commit(PutObject(replace(node, description=replace(node.description, **changes))))
    cluster.settle()


def report_anonymous_volumes(cluster: Simulation, *, has_data: bool) -> None:
    """Give each running task of db a volume, as if its image declared one."""
    for id in NODES:
        slots = [task.slot for task in cluster.running("db") if task.node_id == id]
        volumes = [AnonymousVolume("db", "db", slot, 1, "/data", has_data) for slot in slots]
        describe_node(cluster, id, anonymous_volumes=volumes)


def repin(cluster: Simulation, name: str, target: str, source: str = "") -> None:
    node = cluster.view.get(Node, target)
    assert node is not None
    cluster.commit(*plan_repin(cluster.view, name, node, source).changes)
    cluster.advance(30)


def other_node(*taken: str) -> str:
    return next(id for id in NODES if id not in taken)


def start_crowded(cluster: Simulation, kind: str) -> str:
    """Start db, and return its node after making that node the scheduler's last choice."""
    device = Driver(name="local", options={"type": "none", "o": "bind", "device": "/srv/db"})
    volume = Mount(type="volume", source="v", target="/v", volume_options=VolumeOptions(driver_config=device))
    specs = {"bind": service(bind("/srv/db")), "device": service(volume), "port": service(port=LOOPBACK)}
    deploy(cluster, specs.get(kind, service()))
    if kind == "anonymous":
        report_anonymous_volumes(cluster, has_data=True)
    (home,) = nodes_of(cluster)
    deploy(cluster, service(name="crowd", count=3, constraints=[f"node.id=={home}"]))
    return home


def crash_loop(cluster: Simulation) -> None:
    cluster.fails = lambda task: task.service_id == "db"
    cluster.advance(120)
    cluster.fails = lambda task: False


def update(cluster: Simulation) -> None:
    cluster.update("db", with_container(cluster.service("db").spec, image="db:2"))


def stop_and_start(cluster: Simulation) -> None:
    for stopped in (True, False):
        cluster.commit(PutObject(replace(cluster.service("db"), stopped=stopped)))
        cluster.advance(10)


def scale_to_zero_and_back(cluster: Simulation) -> None:
    spec = cluster.service("db").spec
    cluster.update("db", replace(spec, mode=ServiceMode(replicated=Replicated(replicas=0))))
    cluster.advance(10)
    assert not cluster.tasks("db")
    cluster.change_leader()
    cluster.update("db", spec)


def down_and_up(cluster: Simulation) -> None:
    spec = cluster.service("db").spec
    cluster.remove("db")
    cluster.advance(10)
    cluster.change_leader()
    cluster.create("db", spec)


KINDS = ("bind", "device", "anonymous", "port")


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("event", [crash_loop, update, stop_and_start, scale_to_zero_and_back, down_and_up])
def test_task_keeps_its_node(cluster: Simulation, kind: str, event: Callable[[Simulation], None]) -> None:
    home = start_crowded(cluster, kind)
    (before,) = cluster.running("db")
    event(cluster)
    cluster.advance(600)
    (after,) = cluster.running("db")
    assert after.id != before.id
    assert {task.node_id for task in cluster.tasks("db")} == {home}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("change", "state"), [({"state": "down"}, "is down"), ({"availability": "drain"}, "is drained")]
)
def test_task_waits_for_its_node_and_says_how_to_release_it(
    cluster: Simulation, kind: str, change: dict[str, str], state: str
) -> None:
    home = start_crowded(cluster, kind)
    cluster.set_node(home, **change)
    cluster.advance(600)
    assert nodes_of(cluster) == set()
    assert f"on node {home}, which {state}" in waiting_reason(cluster)
    assert "`shoal service repin db NODE`" in waiting_reason(cluster)

    cluster.set_node(home, state="ready", availability="active")
    cluster.advance(60)
    assert nodes_of(cluster) == {home}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("state", ["ready", "down"])
def test_repinned_task_stays_on_its_new_node(cluster: Simulation, kind: str, state: str) -> None:
    home = start_crowded(cluster, kind)
    cluster.set_node(home, state=state)
    cluster.advance(60)
    target = other_node(home, other_node(home))
    repin(cluster, "db", target)
    assert nodes_of(cluster) == {target}

    cluster.set_node(home, state="ready")
    scale_to_zero_and_back(cluster)
    cluster.advance(60)
    assert nodes_of(cluster) == {target}


@pytest.mark.parametrize("kind", KINDS)
def test_node_removal_releases_only_a_port(cluster: Simulation, kind: str) -> None:
    home = start_crowded(cluster, kind)
    node = cluster.view.get(Node, home)
    assert node is not None
    cluster.commit(DeleteObject(node))
    cluster.advance(600)
    if kind != "port":
        assert f"on node {home}, which was removed" in waiting_reason(cluster)
        repin(cluster, "db", other_node(home))
    assert len(nodes_of(cluster) - {home}) == 1


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("new_leader", [False, True])
def test_pin_holds_after_an_older_manager_dropped_the_label(cluster: Simulation, kind: str, new_leader: bool) -> None:
    home = start_crowded(cluster, kind)
    cluster.respecify("db", replace(cluster.service("db").spec, labels={}))
    if new_leader:
        cluster.change_leader()
    cluster.settle()
    cluster.set_node(home, availability="drain")
    cluster.advance(60)
    assert f"on node {home}, which is drained" in waiting_reason(cluster)

    repin(cluster, "db", other_node(home))
    assert nodes_of(cluster) == {other_node(home)}


def test_constraint_moves_a_port(cluster: Simulation) -> None:
    target = other_node(start_crowded(cluster, "port"))
    cluster.update("db", service(port=LOOPBACK, constraints=[f"node.id=={target}"]))
    cluster.advance(60)
    assert nodes_of(cluster) == {target}


@pytest.mark.parametrize("outage", [{"state": "down"}, {"availability": "drain"}])
@pytest.mark.parametrize(("address", "moves"), [("127.0.0.1", True), ("::1", True), ("10.0.0.1", False), ("", False)])
def test_routed_service_leaves_an_unavailable_node_unless_others_reach_its_port(
    cluster: Simulation, outage: dict[str, Any], address: str, moves: bool
) -> None:
    spec = service(port=replace(LOOPBACK, host_ip=address))
    deploy(cluster, replace(spec, web=[WebRoute(host="shop.example.com", port=80)]))
    (home,) = nodes_of(cluster)
    deploy(cluster, service(name="crowd", count=3, constraints=[f"node.id=={home}"]))
    update(cluster)
    cluster.advance(60)
    assert nodes_of(cluster) == {home}
    (task,) = cluster.running("db")
    group = TaskGroup(cluster.view, task, cluster.service("db").spec.task_template)
    assert (group.own_pin is None) == moves, "ok-to-stop and a drain's warnings predict the move"

    cluster.set_node(home, **outage)
    cluster.advance(120)
    assert len(nodes_of(cluster) - {home}) == int(moves)

    cluster.set_node(home, state="ready", availability="active")
    cluster.advance(120)
    (node,) = nodes_of(cluster)
    assert [pin.node_id for pin in current_slot_pins(cluster.view, cluster.service("db"))] == [node]


def test_start_first_update_does_not_wait_for_its_own_port(cluster: Simulation) -> None:
    spec = replace(service(port=LOOPBACK), update_config=UpdateConfig(order="start-first"))
    deploy(cluster, spec)
    before = nodes_of(cluster)
    update(cluster)
    cluster.advance(30)
    assert [(task.node_id, task.spec_version.index) for task in cluster.running("db")] == [(*before, 2)]


def test_each_replica_keeps_its_own_port(cluster: Simulation) -> None:
    deploy(cluster, service(count=2, port=LOOPBACK))
    before = {task.slot: task.node_id for task in cluster.running("db")}
    update(cluster)
    cluster.advance(60)
    assert {task.slot: task.node_id for task in cluster.running("db")} == before

    spare = other_node(*before.values())
    repin(cluster, "db", spare, source=before[2])
    assert {task.slot: task.node_id for task in cluster.running("db")} == {1: before[1], 2: spare}


def test_loopback_ports_of_a_stack_start_on_one_node(cluster: Simulation) -> None:
    cluster.commit(PutObject(Network(id="host", spec=NetworkSpec(name="host", driver="host"))))
    volume = Mount(type="volume", source="uploads", target="/uploads")
    proxy = service(name="proxy")
    proxy = replace(
        proxy, task_template=replace(proxy.task_template, networks=[NetworkAttachmentConfig(target="host")])
    )
    specs = (
        service(volume, name="jobs"),
        service(name="streaming", port=replace(LOOPBACK, published_port=4000)),
        service(volume, name="web", port=LOOPBACK),
        proxy,
        service(name="cache"),
    )
    stacked = (replace(spec, labels={**spec.labels, STACK_LABEL: "shop"}) for spec in specs)
    cluster.commit(*(PutObject(Service(id=spec.name, spec=spec, spec_version=Version(index=1))) for spec in stacked))
    cluster.advance(10)
    (node,) = nodes_of(cluster, "jobs")
    assert [nodes_of(cluster, id) for id in ("streaming", "web", "proxy")] == [{node}] * 3
    assert len(nodes_of(cluster, "cache") - {node}) == 1


def test_empty_anonymous_volume_is_preferred_but_does_not_pin(cluster: Simulation) -> None:
    home = start_crowded(cluster, "none")
    report_anonymous_volumes(cluster, has_data=False)
    update(cluster)  # the old task may write while it stops
    cluster.advance(60)
    assert nodes_of(cluster) == {home}

    cluster.set_node(home, state="down")
    cluster.advance(60)
    assert len(nodes_of(cluster) - {home}) == 1
    assert not cluster.view.count(SlotPin)


@pytest.mark.parametrize(
    ("mounted", "update_state", "pinned"),
    [((), "rollback_completed", []), ((), "paused", ["/data"]), (("/data",), "rollback_completed", ["/data"])],
)
def test_volume_of_another_image_pins_only_during_an_update(
    cluster: Simulation, mounted: tuple[str, ...], update_state: str, pinned: list[str]
) -> None:
    deploy(cluster, service())
    report_anonymous_volumes(cluster, has_data=True)
    cluster.settle()
    (task,) = cluster.running("db")
    cluster.commit(
        PutObject(replace(task, status=replace(task.status, volume_paths=mounted))),
        PutObject(replace(cluster.service("db"), update_status=UpdateStatus(state=update_state))),
    )
    (pin,) = current_slot_pins(cluster.view, cluster.service("db"))
    assert pin.volume_paths == pinned


def test_renewed_anonymous_volume_does_not_pin(cluster: Simulation) -> None:
    home = start_crowded(cluster, "anonymous")
    cluster.set_node(home, state="down")
    spec = with_container(cluster.service("db").spec, image="db:2")
    cluster.update("db", replace(spec, labels={**spec.labels, VOLUMES_RENEWED_LABEL: "2"}))
    cluster.advance(60)
    assert len(nodes_of(cluster) - {home}) == 1


@pytest.mark.parametrize("has_data", [True, False])
def test_rebalancing_skips_replicas_with_data(cluster: Simulation, has_data: bool) -> None:
    for id in NODES[1:]:
        cluster.set_node(id, availability="pause")
    deploy(cluster, service(count=3))
    report_anonymous_volumes(cluster, has_data=has_data)
    for id in NODES:
        cluster.set_node(id, availability="active")
    moves = plan_rebalance_moves(cluster.view, NodeLoadCache().node_loads(cluster.view), 10)
    assert len(moves) == (0 if has_data else 2)


@pytest.mark.parametrize(
    "spec",
    [
        service(bind("/etc/localtime"), bind("/var/run/docker.sock"), count=3),
        service(count=3, port=replace(LOOPBACK, published_port=0)),
        replace(service(bind("/srv/db"), count=3), labels={}),
    ],
)
def test_mounts_without_data_and_swarm_services_do_not_pin(cluster: Simulation, spec: ServiceSpec) -> None:
    deploy(cluster, spec)
    assert len(nodes_of(cluster)) == 3
    assert not cluster.view.count(SlotPin)


def test_declaring_a_path_as_shared_starts_no_second_writer(cluster: Simulation) -> None:
    home = start_crowded(cluster, "bind")
    cluster.set_node(home, state="down")
    cluster.advance(60)
    (settings,) = cluster.view.all(Cluster)
    cluster.commit(PutObject(replace(settings, shared_paths=["/srv"])))
    cluster.advance(60)
    assert not nodes_of(cluster)

    other = next(node for node in cluster.view.all(Node) if node.id != home)
    cluster.commit(*plan_repin(cluster.view, "db", other).changes)
    cluster.advance(10)
    assert nodes_of(cluster) == {other.id}


def test_node_that_rejects_the_first_task_is_not_pinned(cluster: Simulation) -> None:
    cluster.rejects = lambda task: task.node_id == "node0"
    deploy(cluster, service(bind("/srv/db")))
    assert cluster.tasks("db")[0].node_id == "node0"
    cluster.set_node("node0", availability="pause")
    cluster.advance(60)
    assert nodes_of(cluster) == {"node1"}


def test_services_linked_by_paths_and_volumes_start_on_one_node(cluster: Simulation) -> None:
    volume = Mount(type="volume", source="rows", target="/rows")
    specs = (
        service(volume, name="a"),
        service(bind("/srv/media/photos"), name="b", count=2),
        service(bind("/srv/static"), name="c"),
        service(bind("/srv/media", read_only=True), bind("/srv/static", read_only=True), name="d"),
        service(volume, bind("/srv/static"), name="e", constraints=["node.id==node2"]),
    )
    for id in NODES:
        cluster.set_node(id, availability="pause")
    deploy(cluster, *specs)
    cluster.commit(
        *(PutObject(replace(n, spec=replace(n.spec, availability="active"))) for n in cluster.view.all(Node))
    )
    cluster.advance(30)
    assert [nodes_of(cluster, spec.name) for spec in specs] == [{"node2"}] * 5


def test_repin_moves_the_services_that_share_the_path(cluster: Simulation) -> None:
    deploy(cluster, service(bind("/srv/db")), service(bind("/srv/db", read_only=True), name="backup"))
    (home,) = nodes_of(cluster, "db", "backup")
    repin(cluster, "backup", other_node(home))
    assert nodes_of(cluster, "db") == nodes_of(cluster, "backup") == {other_node(home)}


def test_renamed_service_finds_the_path_unless_its_placement_excludes_the_node(cluster: Simulation) -> None:
    home = start_crowded(cluster, "bind")
    cluster.remove("db")
    staging = service(bind("/srv/db"), name="staging", constraints=[f"node.id!={home}"])
    deploy(cluster, service(bind("/srv/db/"), name="postgres"))
    deploy(cluster, staging)
    assert nodes_of(cluster, "postgres") == {home}
    assert len(nodes_of(cluster, "staging") - {home}) == 1


def test_rollback_returns_to_the_node_with_the_earlier_path(cluster: Simulation) -> None:
    home = start_crowded(cluster, "bind")
    cluster.update("db", service(bind("/srv/new"), constraints=[f"node.id!={home}"]))
    cluster.advance(60)
    assert home not in nodes_of(cluster)
    cluster.update("db", service(bind("/srv/db")))
    cluster.advance(60)
    assert nodes_of(cluster) == {home}


def test_upgrade_pins_each_replica_where_it_runs(cluster: Simulation) -> None:
    spec = service(bind("/srv/db"), count=3)
    deploy(cluster, replace(spec, labels={}))
    cluster.update("db", spec)
    before = {task.slot: task.node_id for task in cluster.running("db")}
    crash_loop(cluster)
    cluster.advance(600)
    assert {task.slot: task.node_id for task in cluster.running("db")} == before
    assert {pin.slot: pin.node_id for pin in cluster.view.all(SlotPin)} == before


def start_replicated(cluster: Simulation, *mounts: Mount, port: PortConfig | None = None) -> SimulatedVolume:
    container = volume_service_spec(copies="2").task_template.container_spec
    assert container is not None
    deploy(cluster, service(*container.mounts, *mounts, port=port))
    volume = SimulatedVolume(cluster)
    for _ in range(3):
        volume.run_round()
    assert len(volume.placement.replicas) == 2
    return volume


def test_port_follows_a_volume_that_fails_over(cluster: Simulation) -> None:
    volume = start_replicated(cluster, port=LOOPBACK)
    home = volume.placement.primary
    cluster.set_node(home, state="down")
    cluster.advance(120)
    assert nodes_of(cluster) == {volume.placement.primary} != {home}


def test_volume_fails_over_only_after_its_service_is_repinned(cluster: Simulation) -> None:
    volume = start_replicated(cluster, bind("/srv/uploads"))
    home = volume.placement.primary
    cluster.set_node(home, state="down")
    cluster.advance(600)
    assert volume.placement.primary == home

    repin(cluster, "db", other_node(home))
    assert nodes_of(cluster) == {volume.placement.primary} == {other_node(home)}


def test_volume_moves_with_its_repinned_service(cluster: Simulation) -> None:
    volume = start_replicated(cluster, bind("/srv/uploads"))
    target = other_node(volume.placement.primary)
    repin(cluster, "db", target)
    for _ in range(4):
        volume.run_round()
    cluster.advance(30)
    assert nodes_of(cluster) == {volume.placement.primary} == {target}


@pytest.mark.parametrize("holder", ["node0", "node1", "node2"])
def test_shared_volume_starts_on_the_node_that_its_other_users_need(cluster: Simulation, holder: str) -> None:
    for node in [*cluster.view.all(Node)]:
        describe_node(cluster, node.id, volumes=["old"] if node.id == holder else [])
    shared = Mount(type="volume", source="shared", target="/shared")
    external = Mount(
        type="volume", source="old", target="/old", volume_options=VolumeOptions(labels={EXTERNAL_LABEL: ""})
    )
    specs = (service(shared, name="a"), service(shared, external, name="web"))
    cluster.commit(*(PutObject(Service(id=spec.name, spec=spec, spec_version=Version(index=1))) for spec in specs))
    cluster.advance(30)
    assert nodes_of(cluster, "a") == nodes_of(cluster, "web") == {holder}
