"""Tests that a service with a route keeps a ready task, on the port of its own version, through updates, rollbacks and drains."""

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL, EXPOSE_LABEL
from common.model import (
    ContainerSpec,
    EndpointSpec,
    PortConfig,
    Service,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskState,
    UpdateConfig,
    WebRoute,
)
from common.model.service import Canary, Placement, Replicated, Reservation, ResourceRequirements
from common.model.shared import Mount
from common.model.task import RESTARTING_MESSAGE, UNHEALTHY_ERROR
from common.protocol.wire import ServiceEndpoint
from manager.dispatcher.endpoints import build_service_endpoint
from manager.state.services.policy import resolve_policy
from manager.state.tasks.specs import task_route_ports
from manager.store.base import Change, PutObject
from tests.simulation.cluster import Simulation, template
from tests.simulation.volumes import SimulatedVolume, volume_service_spec
from worker.network.services.balance import IngressMesh
from worker.network.services.service_ports import plan_published_ports
from worker.proxy.sites import build_proxy_sites, compute_task_weights


def web_spec(image: str = "web:1", port: int = 80, replicas: int = 1, **fields: object) -> ServiceSpec:
    spec = ServiceSpec(
        name="web",
        task_template=template(image),
        mode=ServiceMode(replicated=Replicated(replicas=replicas)),
        web=[WebRoute(host="shop.example.com", port=port)],
        endpoint_spec=EndpointSpec(ports=[PortConfig(target_port=port, published_port=8080)]),
    )
    return replace(spec, **fields)


def with_mount(mount: Mount) -> ServiceSpec:
    return web_spec(task_template=template(container_spec=ContainerSpec(image="web:1", mounts=[mount])))


def deploy(spec: ServiceSpec, *, stateless: bool = True) -> Simulation:
    sim = Simulation()
    sim.is_stateless = stateless
    sim.add_node("first")
    sim.create("web", spec)
    sim.advance(1)
    return sim


def endpoint(sim: Simulation) -> ServiceEndpoint:
    result = build_service_endpoint(sim.view, "web/ingress")
    assert result is not None
    return result


def served_ports(sim: Simulation) -> list[int]:
    """Return the port of each task that receives traffic, which must be the same for the route and the published port."""
    endpoints = [endpoint(sim)]
    (targets,) = compute_task_weights(build_proxy_sites(endpoints), endpoints).values()
    (published,) = plan_published_ports(endpoints, IngressMesh(host_addresses=("10.0.0.2",))).frontends.values()
    assert sorted(target.replace(" . ", ":") for target in published) == sorted(targets)
    return sorted(int(target.rpartition(":")[2]) for target in targets)


def count_ready_tasks_at_each_commit(sim: Simulation) -> list[int]:
    counts: list[int] = []
    sim.interrupt = lambda: counts.append(len(sim.running("web")))
    return counts


LABEL_ROUTE = {"shoal.web": "shop.example.com:80"}


@pytest.mark.parametrize(
    ("spec", "order"),
    [
        (web_spec(), "start-first"),
        (with_mount(Mount(type="bind", source="/app", target="/app", read_only=True)), "start-first"),
        (web_spec(web=[], labels=LABEL_ROUTE | {COMPOSE_MODE_LABEL: "true"}), "start-first"),
        (web_spec(web=[], labels=LABEL_ROUTE), "stop-first"),
        (web_spec(web=[], labels={COMPOSE_MODE_LABEL: "true"}), "start-first"),
        (web_spec(web=[], endpoint_spec=None, labels={COMPOSE_MODE_LABEL: "true"}), "stop-first"),
        (web_spec(update_config=UpdateConfig()), "stop-first"),
        (web_spec(one_by_one=True), "stop-first"),
        (with_mount(Mount(type="volume", source="data", target="/data")), "stop-first"),
        (with_mount(Mount(type="bind", source="/data", target="/data")), "stop-first"),
        (web_spec(endpoint_spec=EndpointSpec(ports=[PortConfig(target_port=80, publish_mode="host")])), "stop-first"),
        (web_spec(task_template=template(placement=Placement(max_replicas=1))), "stop-first"),
        (
            web_spec(task_template=template(resources=ResourceRequirements(reservations=Reservation(nano_cpus=1)))),
            "stop-first",
        ),
    ],
)
def test_default_order_starts_first_only_if_tasks_can_overlap(spec: ServiceSpec, order: str) -> None:
    assert resolve_policy(spec).update.order == resolve_policy(spec).rollback.order == order


def test_update_always_has_a_ready_task_and_each_task_keeps_its_port() -> None:
    sim = deploy(web_spec())
    counts = count_ready_tasks_at_each_commit(sim)
    sim.update("web", web_spec("web:2", 3000))
    assert served_ports(sim) == [80]
    assert [task_route_ports(sim.service("web"), task) for task in sim.tasks("web")] == [(80,), (3000,)]
    sim.advance(10)
    assert served_ports(sim) == [3000]
    sim.update("web", web_spec())
    assert served_ports(sim) == [3000]
    sim.advance(10)
    assert served_ports(sim) == [80]
    assert min(counts) == 1


def test_requests_are_held_while_a_task_with_an_image_volume_is_replaced() -> None:
    sim = deploy(web_spec(), stateless=False)
    assert not endpoint(sim).awaits_replacement
    sim.update("web", web_spec("web:2"))
    assert (served_ports(sim), endpoint(sim).awaits_replacement) == ([80], False)  # while the new task is prepared
    sim.report(sim.tasks("web")[-1], TaskState.READY)
    sim.settle()
    assert (served_ports(sim), endpoint(sim).awaits_replacement) == ([], True)
    sim.advance(10)
    assert (served_ports(sim), endpoint(sim).awaits_replacement) == ([80], False)
    sim.report(sim.running("web")[0], TaskState.FAILED)
    sim.settle()
    assert not endpoint(sim).awaits_replacement


def test_compose_task_receives_no_requests_until_its_replacement_or_restart_is_complete() -> None:
    """Otherwise a Compose service without a healthy task is served by its unhealthy ones."""
    compose = {COMPOSE_MODE_LABEL: "true"}
    sim = deploy(web_spec(labels=compose), stateless=False)

    def report_not_healthy(state: TaskState, **fields: str) -> tuple[list[int], bool]:
        task = sim.tasks("web")[-1]
        sim.commit(PutObject(replace(task, status=replace(task.status, state=state, healthy=False, **fields))))
        return served_ports(sim), endpoint(sim).awaits_replacement

    sim.update("web", web_spec("web:2", labels=compose))
    while sim.tasks("web")[-1].status.state is not TaskState.STARTING:
        sim.settle()
        sim.work(rounds=1)
    assert report_not_healthy(TaskState.STARTING) == ([], True)
    assert report_not_healthy(TaskState.RUNNING, message=RESTARTING_MESSAGE) == ([], True)
    assert report_not_healthy(TaskState.RUNNING, message="started", err=UNHEALTHY_ERROR) == ([80], False)


def test_exposed_port_is_the_default_of_routes_and_replaces_no_task() -> None:
    sim = deploy(web_spec(web=[WebRoute(host="shop.example.com")]))
    tasks = sim.running("web")
    sim.update("web", replace(sim.service("web").spec, labels={EXPOSE_LABEL: "80"}))
    sim.advance(10)
    assert (served_ports(sim), sim.running("web")) == ([80], tasks)


def large_spec(image: str) -> ServiceSpec:
    resources = ResourceRequirements(reservations=Reservation(nano_cpus=3 * 10**9))
    return web_spec(task_template=template(image, resources=resources))


def record_unheld_gaps(sim: Simulation) -> list[ServiceEndpoint]:
    """Return a list that collects each endpoint update after which a request would find no task and would not be held."""
    gaps: list[ServiceEndpoint] = []
    commit = sim.commit

    def commit_and_check(*changes: Change) -> None:
        commit(*changes)
        is_sent = any(isinstance(change.object, Task | Service) for change in changes)
        if is_sent and not served_ports(sim) and not endpoint(sim).awaits_replacement:
            gaps.append(endpoint(sim))

    sim.commit = commit_and_check  # type: ignore[method-assign]
    return gaps


def test_requests_are_held_while_the_new_task_waits_for_the_resources_of_the_old_one() -> None:
    sim = deploy(large_spec("web:1"))
    gaps = record_unheld_gaps(sim)
    sim.update("web", large_spec("web:2"))
    sim.advance(10)
    assert [task.spec_version.index for task in sim.running("web")] == [2]
    sim.add_node("second")
    sim.set_node("first", availability="drain")
    sim.advance(10)
    assert (served_ports(sim), gaps) == ([80], [])


def test_requests_are_held_while_a_volume_moves_off_a_drained_node() -> None:
    sim = deploy(web_spec(task_template=volume_service_spec(copies="0").task_template), stateless=False)
    volume = SimulatedVolume(sim)
    volume.run_round()
    sim.add_node("second")
    gaps = record_unheld_gaps(sim)
    sim.set_node("first", availability="drain")
    for _ in range(5):
        volume.run_round()
    assert [task.node_id for task in sim.running("web")] == ["second"]
    assert not gaps


def test_requests_are_not_held_for_a_task_that_fits_on_no_node() -> None:
    sim = deploy(web_spec())
    sim.set_node("first", availability="drain")
    sim.advance(10)
    assert not endpoint(sim).awaits_replacement


def test_port_change_without_new_tasks_applies_immediately() -> None:
    sim = deploy(web_spec())
    tasks = sim.running("web")
    sim.update("web", web_spec(port=81))
    assert served_ports(sim) == [81]
    sim.update("web", web_spec(port=82, task_template=template(placement=Placement(constraints=["node.id==first"]))))
    sim.advance(10)
    assert (served_ports(sim), sim.running("web")) == ([82], tasks)
    sim.update(
        "web",
        replace(sim.service("web").spec, web=web_spec(port=83).web, endpoint_spec=web_spec(port=83).endpoint_spec),
    )
    sim.update("web", web_spec("web:2", 84))
    assert served_ports(sim) == [83]


def test_tasks_outside_a_canary_keep_their_port_when_they_restart() -> None:
    sim = deploy(web_spec(replicas=3))
    sim.update("web", web_spec("web:2", 3000, replicas=3, canary=Canary(tasks=1)))
    sim.advance(30)
    sim.report(next(task for task in sim.running("web") if task.spec_version.index == 1), TaskState.FAILED)
    sim.advance(30)
    assert served_ports(sim) == [80, 80, 3000]


def test_old_task_keeps_serving_if_the_new_one_never_becomes_healthy() -> None:
    sim = deploy(web_spec())
    (old,) = sim.running("web")
    sim.update("web", web_spec("web:2", 3000))
    new = sim.tasks("web")[-1]
    status = replace(new.status, state=TaskState.RUNNING, healthy=False, err=UNHEALTHY_ERROR)
    sim.commit(PutObject(replace(new, status=status)))
    sim.advance(30)
    assert (sim.health().state, served_ports(sim)) == ("failed", [80])
    sim.update("web", web_spec("web:3", 4000))
    assert [task.id for task in sim.running("web")] == [old.id]
    sim.advance(30)
    assert served_ports(sim) == [4000]


@pytest.mark.parametrize("change_leader", [False, True])
def test_drain_starts_replacements_first(change_leader: bool) -> None:
    sim = deploy(web_spec(replicas=2))
    sim.add_node("second")
    counts = count_ready_tasks_at_each_commit(sim)
    sim.set_node("first", availability="drain")
    sim.settle()
    if change_leader:
        sim.change_leader()
    sim.advance(10)
    assert [task.node_id for task in sim.running("web")] == ["second", "second"]
    assert min(counts) == 2


@pytest.mark.parametrize("has_other_node", [False, True])
def test_drain_completes_if_the_replacement_cannot_run(has_other_node: bool) -> None:
    sim = deploy(web_spec())
    if has_other_node:
        sim.add_node("second")
    sim.rejects = lambda task: True
    sim.set_node("first", availability="drain")
    sim.advance(5)
    assert all(task.status.state.terminal for task in sim.view.find(Task, "node", "first"))
    sim.rejects = lambda task: False
    sim.set_node("first", availability="active")
    sim.advance(120)
    assert len(sim.running("web")) == 1


def test_drain_during_a_failed_update_moves_the_working_version() -> None:
    sim = deploy(web_spec())
    sim.rejects = lambda task: task.spec_version.index == 2
    sim.update("web", web_spec("web:2", 3000))
    sim.advance(10)
    sim.add_node("second")
    sim.set_node("first", availability="drain")
    sim.advance(10)
    assert ([task.node_id for task in sim.running("web")], served_ports(sim)) == (["second"], [80])
