"""Tests what leaves a node whose host shuts down, what stays, and what returns afterward."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import Cluster, EndpointSpec, PortConfig, ServiceMode, ServiceSpec, TaskState, UpdateConfig
from common.model.service import Placement, Replicated, Reservation, ResourceRequirements, TaskRestartPolicy
from common.model.slot_pin import AnonymousVolume
from common.model.volume_placement import MOVE_BLOCKED
from common.model.web import WebRoute
from manager.scheduling.scheduler.evacuation import list_pending_evacuations
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation, template
from tests.simulation.project_specs import LOOPBACK, service
from tests.simulation.shutdowns import WEB, boot, deploy_volume, edit_node, report_shutdown
from tests.simulation.volumes import volume_service_spec

NODES = ("a", "b", "c")
THREE_REPLICAS = ServiceMode(replicated=Replicated(replicas=3))


@pytest.fixture
def sim() -> Simulation:
    simulation = Simulation()
    simulation.is_stateless = True
    for id in NODES:
        simulation.add_node(id)
        edit_node(simulation, id, "spec", role="manager")
    return simulation


@pytest.mark.parametrize("disk_pressure", [False, True])
def test_volume_and_replica_exchange_their_nodes(sim: Simulation, disk_pressure: bool) -> None:
    volume = deploy_volume(sim, volume_service_spec(copies="1"))
    before = volume.placement
    edit_node(sim, before.replicas[0], "description", disk_pressure=disk_pressure)
    report_shutdown(sim, before.primary)
    assert list_pending_evacuations(sim.view, before.primary) == ["volume data"]

    for _ in range(4):
        volume.run_round()
    assert volume.writers() == {*before.replicas}
    assert volume.placement.replicas == [before.primary]
    assert not list_pending_evacuations(sim.view, before.primary)


def test_volume_moves_to_a_node_that_had_only_deferred_its_image(sim: Simulation) -> None:
    volume = deploy_volume(sim, volume_service_spec(copies="1"))
    source = volume.placement.primary
    (target,) = volume.placement.replicas
    edit_node(sim, target, "description", standby_errors={"db": "the disk cannot spare it"}, standby_deferred=["db"])
    report_shutdown(sim, source)
    volume.run_round()
    assert list_pending_evacuations(sim.view, source)
    assert volume.writers() == {source}

    edit_node(sim, target, "description", standby_errors={}, standby_deferred=[])
    for _ in range(3):
        sim.advance(5)
        volume.run_round()
    assert volume.writers() == {target}


@pytest.mark.parametrize("obstacle", ["no replica", "local port", "no capacity", "no quorum", "blocked", "no image"])
def test_volume_stays_without_delaying_the_shutdown(sim: Simulation, obstacle: str) -> None:
    spec = volume_service_spec(copies="0" if obstacle == "no replica" else "1")
    resources = ResourceRequirements(reservations=Reservation(nano_cpus=3 * 10**9))
    spec = replace(spec, task_template=replace(spec.task_template, resources=resources))
    if obstacle == "local port":
        port = PortConfig(target_port=5432, published_port=5432, publish_mode="host")
        spec = replace(spec, endpoint_spec=EndpointSpec(ports=[port]))
    volume = deploy_volume(sim, spec)
    before = volume.placement
    running = sim.running("db")
    bystander = min({*NODES} - {before.primary, *before.replicas})
    match obstacle:
        case "no capacity":
            sim.create("web", replace(WEB, task_template=template(resources=resources), mode=THREE_REPLICAS))
        case "no quorum":
            report_shutdown(sim, bystander)
        case "no image":
            edit_node(sim, before.replicas[0], "description", standby_errors={"db": "connection refused"})
        case "blocked":
            volume.move_phase = MOVE_BLOCKED

    report_shutdown(sim, before.primary)
    volume.run_round()
    assert not list_pending_evacuations(sim.view, before.primary)

    report_shutdown(sim, before.primary, can_wait=False)
    assert sim.running("db") == running
    assert volume.placement.replicas == before.replicas
    assert not volume.placement.move_target


def test_move_is_canceled_if_its_target_shuts_down_too(sim: Simulation) -> None:
    volume = deploy_volume(sim, volume_service_spec(copies="1"))
    before = volume.placement
    report_shutdown(sim, before.primary)
    volume.run_round()
    assert volume.placement.closed

    report_shutdown(sim, before.replicas[0])
    for id in NODES:
        boot(sim, id)
    volume.run_round()
    assert volume.writers() == {before.primary}
    assert not volume.placement.move_target
    assert not volume.placement.abort_reason


@pytest.mark.parametrize("lag", [0, 1])
def test_failover_reports_a_loss_only_if_the_replica_lacks_the_final_sync(sim: Simulation, lag: int) -> None:
    volume = deploy_volume(sim, volume_service_spec(copies="1"))
    before = volume.placement
    taken_at = before.states[before.replicas[0]].taken_at + timedelta(seconds=lag)
    report_shutdown(sim, before.primary, can_wait=False, final_syncs={"data": taken_at})
    sim.set_node(before.primary, state="down")
    sim.advance(310 if lag else 70)
    assert volume.writers() == {*before.replicas}
    assert len(volume.placement.losses) == lag


@pytest.mark.parametrize("returns", [True, False])
def test_failover_waits_longer_for_a_primary_that_shut_down_without_its_last_sync(
    sim: Simulation, returns: bool
) -> None:
    volume = deploy_volume(sim, volume_service_spec(copies="1"))
    before = volume.placement
    report_shutdown(sim, before.primary, can_wait=False)
    sim.set_node(before.primary, state="down")
    sim.advance(290)
    assert volume.placement.primary == before.primary
    assert "after 300s, because the node shut down without its last sync" in sim.tasks("db")[-1].node_wait_reason

    if returns:
        boot(sim, before.primary)
    sim.advance(20)
    assert volume.writers() == ({before.primary} if returns else {*before.replicas})
    assert len(volume.placement.losses) == (0 if returns else 1)


def test_task_that_fits_nowhere_else_keeps_running(sim: Simulation) -> None:
    sim.create("web", replace(WEB, task_template=template(placement=Placement(constraints=["node.id==a"]))))
    sim.advance(10)
    report_shutdown(sim, "a")
    sim.advance(10)
    assert sim.tasks("web") == sim.running("web")
    assert not list_pending_evacuations(sim.view, "a")


def test_swarm_task_returns_to_its_volume_if_its_status_overtakes_the_registration(sim: Simulation) -> None:
    sim.create("db", replace(volume_service_spec(), labels={}))
    sim.advance(10)
    [task] = sim.running("db")
    edit_node(sim, task.node_id, "description", volumes=["data"])
    report_shutdown(sim, task.node_id)
    sim.report(task, TaskState.SHUTDOWN)
    sim.advance(1)

    boot(sim, task.node_id)
    sim.advance(1)
    assert [each.node_id for each in sim.running("db")] == [task.node_id]


def reboot_and_rebalance(sim: Simulation, *ids: str) -> None:
    [cluster] = sim.view.all(Cluster)
    sim.commit(PutObject(replace(cluster, auto_rebalance_stateless=True)))
    for id in ids:
        report_shutdown(sim, id)
        sim.advance(10)
        assert not list_pending_evacuations(sim.view, id)
        boot(sim, id)
    sim.advance(120)


def test_web_tasks_return_after_a_reboot_without_a_gap(sim: Simulation) -> None:
    sim.create("web", replace(WEB, mode=THREE_REPLICAS))
    sim.advance(10)
    counts: list[int] = []
    sim.interrupt = lambda: counts.append(len(sim.running("web")))
    reboot_and_rebalance(sim, *NODES)
    assert {task.node_id for task in sim.running("web")} == {*NODES}
    assert min(counts) == 3


@pytest.mark.parametrize("kind", ["worker", "stop-first", "image volume", "no route", "sticky"])
def test_default_rebalancing_skips_tasks_that_a_move_could_harm(sim: Simulation, kind: str) -> None:
    order = "stop-first" if kind == "stop-first" else "start-first"
    spec = replace(WEB, mode=THREE_REPLICAS, update_config=UpdateConfig(order=order))
    if kind == "worker":
        spec = replace(spec, web=[])
    elif kind == "sticky":
        spec = replace(spec, web=[replace(WEB.web[0], sticky=True)])
    elif kind == "no route":
        spec = replace(spec, web=[], endpoint_spec=EndpointSpec(ports=[PortConfig(target_port=80)]))
    sim.is_stateless = kind != "image volume"
    sim.create("web", spec)
    sim.advance(10)
    reboot_and_rebalance(sim, "a")
    assert {task.node_id for task in sim.running("web")} == {"b", "c"}


def test_default_rebalancing_leaves_single_replicas_running(sim: Simulation) -> None:
    names = [f"web{number}" for number in range(6)]
    for name in names:
        sim.create(name, replace(WEB, name=name))
    sim.advance(10)
    reboot_and_rebalance(sim, "a")
    assert {task.node_id for name in names for task in sim.running(name)} == {"b", "c"}


def test_task_stays_with_an_anonymous_volume_that_it_fills_when_it_stops(sim: Simulation) -> None:
    sim.is_stateless = False
    sim.create("redis", ServiceSpec(name="redis", labels={COMPOSE_MODE_LABEL: ""}, task_template=template()))
    sim.advance(10)
    [task] = sim.running("redis")
    empty = AnonymousVolume("redis", "redis", 1, 1, "/data", False)
    edit_node(sim, task.node_id, "description", anonymous_volumes=[empty])
    report_shutdown(sim, task.node_id)
    sim.advance(10)

    edit_node(sim, task.node_id, "description", anonymous_volumes=[replace(empty, has_data=True)])
    sim.set_node(task.node_id, state="down")
    sim.advance(60)
    assert {each.node_id for each in sim.tasks("redis")} == {task.node_id}


@pytest.mark.parametrize("routes", [WEB.web, []])
def test_task_without_a_restart_policy_returns_to_the_only_node_with_its_image(
    sim: Simulation, routes: list[WebRoute]
) -> None:
    no_restart = template(restart_policy=TaskRestartPolicy(condition="none"))
    sim.create("web", replace(WEB, labels={COMPOSE_MODE_LABEL: ""}, task_template=no_restart, web=routes))
    sim.advance(60)
    [task] = sim.running("web")
    sim.rejects = lambda other: other.node_id != task.node_id
    report_shutdown(sim, task.node_id)
    sim.advance(90)

    boot(sim, task.node_id)
    sim.advance(120)
    assert [each.node_id for each in sim.running("web")] == [task.node_id]


@pytest.mark.parametrize("cause", ["drain", "shutdown"])
def test_routed_task_with_a_loopback_port_serves_until_its_replacement_does(
    sim: Simulation, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:
    sim.create("web", replace(service(name="web", port=LOOPBACK), web=WEB.web))
    sim.advance(10)
    [old] = sim.running("web")
    serving: list[int] = []

    def count_serving_tasks(_: object) -> None:
        serving.append(sum(task.desired_state is TaskState.RUNNING for task in sim.running("web")))

    monkeypatch.setattr(sim, "check_commit", count_serving_tasks)
    if cause == "drain":
        sim.set_node(old.node_id, availability="drain")
    else:
        report_shutdown(sim, old.node_id)
    sim.advance(60)

    [new] = sim.running("web")
    assert new.node_id != old.node_id
    assert min(serving) == 1
    assert not list_pending_evacuations(sim.view, old.node_id)


@pytest.mark.parametrize(("address", "moves"), [("127.0.0.1", True), ("10.0.0.1", False)])
def test_volume_of_a_routed_service_leaves_unless_others_reach_its_port(
    sim: Simulation, address: str, moves: bool
) -> None:
    endpoint = EndpointSpec(ports=[replace(LOOPBACK, host_ip=address)])
    volume = deploy_volume(sim, replace(volume_service_spec(copies="1"), web=WEB.web, endpoint_spec=endpoint))
    before = volume.placement
    report_shutdown(sim, before.primary)
    for _ in range(4):
        volume.run_round()
    assert volume.writers() == ({*before.replicas} if moves else {before.primary})
