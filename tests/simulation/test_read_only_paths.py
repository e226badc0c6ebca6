"""Tests that a task moves only to a node with the host paths that it mounts read-only, in virtual time."""

from collections.abc import Callable
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from common.model import Cluster, ContainerSpec, Node, ServiceSpec, TaskSpec
from common.model.service import Placement
from common.model.shared import Mount
from common.model.slot_pin import PATH_EMPTY, PATH_MISSING, PATH_NON_EMPTY
from common.protocol.wire import ShutdownReport
from manager.api.volumes.volumes import move_volume
from manager.dispatcher.node_shutdown import with_shutdown_report
from manager.findings.data_locations import data_location_findings
from manager.scheduling.scheduler.eligibility import TaskGroup, explain_missing_item
from manager.scheduling.scheduler.evacuation import list_pending_evacuations
from manager.scheduling.scheduler.read_only_paths import PathRequirement
from manager.state.services.repin import plan_repin
from manager.state.tasks.slots import should_task_run
from manager.store.base import DeleteObject, PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.volumes import SimulatedVolume, volume_service_spec

PATH = "/etc/site"
UNREPORTED = ""


def site(path: str = PATH, base: ServiceSpec | None = None) -> ServiceSpec:
    spec = base or volume_service_spec("site", volume="")
    mounts = [*spec.task_template.container_spec.mounts, Mount(type="bind", source=path, target="/www", read_only=True)]
    return replace(spec, task_template=TaskSpec(container_spec=ContainerSpec(image="site:1", mounts=mounts)))


def report(sim: Simulation, **states: str) -> None:
    for id, state in states.items():
        node = sim.view.get(Node, id)
        description = replace(node.description, host_paths={PATH: state} if state else {})
        sim.commit(PutObject(replace(node, description=description)))
    sim.settle()


def explain_stranded_site(sim: Simulation) -> str:
    (task,) = sim.running("site")
    group = TaskGroup(sim.view, task, sim.service("site").spec.task_template)
    return explain_missing_item(group, sim.view.get(Node, task.node_id))


def start_on_a(spec: ServiceSpec, *others: str) -> Simulation:
    sim = Simulation()
    sim.is_stateless = True
    sim.add_node("a")
    sim.create("site", spec)
    sim.work()
    for id in others:
        sim.add_node(id)
    return sim


def serving_nodes(sim: Simulation) -> set[str]:
    nodes = {task.node_id for task in sim.running("site") if should_task_run(task)}
    return {id for id in nodes if (node := sim.view.get(Node, id)) and node.status.state == "ready"}


def waiting_reason(sim: Simulation) -> str:
    (task,) = filter(should_task_run, sim.tasks("site"))
    return task.node_wait_reason or task.status.err


def lose_power(sim: Simulation) -> None:
    sim.set_node("a", state="down")


def drain(sim: Simulation) -> None:
    sim.set_node("a", availability="drain")


def shut_down(sim: Simulation) -> None:
    sim.commit(PutObject(with_shutdown_report(sim.view, sim.view.get(Node, "a"), ShutdownReport(can_wait=True))))
    sim.advance(30)
    assert not list_pending_evacuations(sim.view, "a")
    report(sim, a=PATH_MISSING)  # its disks are unmounted
    lose_power(sim)


def remove(sim: Simulation) -> None:
    lose_power(sim)
    sim.commit(DeleteObject(sim.view.get(Node, "a")))


def repin(sim: Simulation, target: str) -> None:
    sim.commit(*plan_repin(sim.view, "site", sim.view.get(Node, target)).changes)


@pytest.mark.parametrize(
    ("own", "other", "moves"),
    [
        (PATH_NON_EMPTY, PATH_NON_EMPTY, True),
        (PATH_NON_EMPTY, PATH_EMPTY, False),
        (PATH_NON_EMPTY, PATH_MISSING, False),
        (PATH_NON_EMPTY, UNREPORTED, False),
        (PATH_EMPTY, PATH_EMPTY, True),
        (PATH_EMPTY, PATH_MISSING, False),
        (PATH_MISSING, UNREPORTED, True),
        (UNREPORTED, PATH_NON_EMPTY, True),
        (UNREPORTED, PATH_EMPTY, False),
    ],
)
@pytest.mark.parametrize("event", [lose_power, drain, shut_down, remove])
def test_task_moves_only_to_a_node_with_its_path(
    own: str, other: str, moves: bool, event: Callable[[Simulation], None]
) -> None:
    sim = start_on_a(site(), "b")
    report(sim, a=own, b=other)
    assert bool(explain_stranded_site(sim)) != moves

    if event is shut_down and own == UNREPORTED:
        event = lose_power  # a node of an earlier release never reports
    event(sim)
    sim.advance(60)
    assert serving_nodes(sim) == ({"b"} if moves else set())
    assert moves or f"read-only host path {PATH} is on node a" in waiting_reason(sim)


@pytest.mark.parametrize("remedy", ["return", "copy", "repin", "shared path"])
def test_waiting_task_starts_after_each_remedy(remedy: str) -> None:
    sim = start_on_a(site(), "b", "c")
    report(sim, a=PATH_NON_EMPTY, b=PATH_MISSING, c=PATH_MISSING)
    lose_power(sim)
    sim.advance(60)

    if remedy == "return":
        sim.set_node("a", state="ready")
    elif remedy == "copy":
        report(sim, c=PATH_NON_EMPTY)
    elif remedy == "repin":
        repin(sim, "c")
    else:
        sim.set_node("b", availability="pause")
        cluster = next(iter(sim.view.all(Cluster)), Cluster(id="cluster"))
        sim.commit(PutObject(replace(cluster, shared_paths=[PATH])))
    sim.advance(60)
    assert serving_nodes(sim) == {"a" if remedy == "return" else "c"}


@pytest.mark.parametrize("spec", [site("/etc/localtime"), site("/var/run/docker.sock"), replace(site(), labels={})])
def test_system_paths_and_swarm_services_fail_over_without_reports(spec: ServiceSpec) -> None:
    sim = start_on_a(spec, "b")
    lose_power(sim)
    sim.advance(60)
    assert serving_nodes(sim) == {"b"}


def test_service_returns_to_its_path_after_it_was_removed() -> None:
    sim = start_on_a(site(), "b")
    report(sim, a=PATH_NON_EMPTY, b=PATH_MISSING)
    sim.remove("site")
    sim.advance(60)
    sim.set_node("a", availability="pause")
    sim.create("site", site())
    sim.advance(60)
    assert PATH in waiting_reason(sim)


def test_placement_that_excludes_every_node_with_the_path_takes_precedence() -> None:
    sim = start_on_a(site(), "b")
    report(sim, a=PATH_NON_EMPTY, b=PATH_MISSING)
    template = replace(site().task_template, placement=Placement(constraints=["node.id==b"]))
    sim.update("site", replace(site(), task_template=template))
    sim.advance(60)
    assert serving_nodes(sim) == {"b"}


def run_rounds(volume: SimulatedVolume) -> None:
    for _ in range(4):
        volume.run_round()
        volume.cluster.advance(40)


def start_replicated(*others: str) -> tuple[Simulation, SimulatedVolume]:
    sim = start_on_a(site(base=volume_service_spec("site", copies="1")), *others)
    volume = SimulatedVolume(sim)
    run_rounds(volume)
    return sim, volume


@pytest.mark.parametrize("remedy", ["copy", "repin"])
def test_volume_fails_over_only_to_a_node_with_the_path(remedy: str) -> None:
    sim, volume = start_replicated("b")
    report(sim, a=PATH_NON_EMPTY, b=PATH_MISSING)
    lose_power(sim)
    run_rounds(volume)
    assert volume.placement.primary == "a"
    (finding,) = data_location_findings(sim.view, sim.service("site"))
    assert f"reads host path {PATH}, which node b lacks" in finding.text

    if remedy == "copy":
        report(sim, b=PATH_NON_EMPTY)
    else:
        repin(sim, "b")
    run_rounds(volume)
    assert volume.writers() == {"b"}


def test_volume_moves_on_request_to_a_node_without_the_path() -> None:
    sim, volume = start_replicated("b")
    report(sim, a=PATH_NON_EMPTY, b=PATH_MISSING)
    sim.commit(*move_volume(sim.view, "data", "b"))
    run_rounds(volume)
    assert volume.writers() == {"b"}


def test_replica_moves_to_a_node_with_the_path() -> None:
    sim, volume = start_replicated("b", "c")
    (first,) = volume.placement.replicas
    (other,) = {"b", "c"} - {first}
    report(sim, a=PATH_NON_EMPTY, **{first: PATH_MISSING, other: PATH_MISSING})
    run_rounds(volume)
    assert volume.placement.replicas == [first]

    report(sim, **{other: PATH_NON_EMPTY})
    run_rounds(volume)
    assert volume.placement.replicas == [other]


def test_search_for_a_node_with_the_path_stops_at_the_first() -> None:
    sim = start_on_a(site(), "b", "c", "d")
    report(sim, a=PATH_NON_EMPTY)
    with patch.object(PathRequirement, "find_lacking_path", return_value="") as find_lacking_path:
        assert explain_stranded_site(sim) == ""
    assert find_lacking_path.call_count == 1
