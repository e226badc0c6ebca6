"""Tests that a job or a stopped service that only reads a volume does not block its failover, and what happens to it afterward."""

from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from common.model import NodeDescription, Service, ServiceMode, ServiceSpec, Task, TaskState
from common.model.service import Placement, Replicated, ReplicatedJob
from common.model.shared import Mount
from manager.api.volumes.volume_choice import ChooseVolumeRequest, choose_volume
from manager.state.tasks.slots import should_task_run
from manager.store.base import PutObject
from tests.simulation.failover_site import DB, EXTERNAL, HOST_PATH, REPLICATED, Site, with_mount
from tests.simulation.fencing_faults import manager_links, simulate
from tests.simulation.fencing_world import VOLUMES, FencingWorld
from tests.simulation.volumes import service_with_volumes

JOB = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=1))


def reader(**own_volumes: dict[str, str]) -> ServiceSpec:
    """Return the service `backup`, which reads the volume `data` and writes to its own volumes."""
    (data,) = DB.task_template.container_spec.mounts
    return with_mount(service_with_volumes(own_volumes, "backup"), replace(data, read_only=True))


def constrain(spec: ServiceSpec, constraint: str) -> ServiceSpec:
    return replace(spec, task_template=replace(spec.task_template, placement=Placement(constraints=[constraint])))


READERS = {
    "plain volume": reader(archive={}),
    "manual failover": reader(archive={"copies": "2", "after": "never"}),
    "longer timeout": reader(archive={"copies": "2", "after": "10m"}),
    "host path": with_mount(reader(), HOST_PATH),
    "read-only host path": with_mount(reader(), Mount(type="bind", source="/srv/keys", target="/k", read_only=True)),
    "external volume": with_mount(reader(), EXTERNAL),
    "constraint": constrain(reader(), "node.id==a"),
}


def deploy_job(spec: ServiceSpec) -> Site:
    return Site(DB, replace(spec, mode=JOB), local_volumes=["old"])


def deploy_and_stop(spec: ServiceSpec) -> Site:
    site = Site(DB, spec, local_volumes=["old"])
    set_stopped(site, stopped=True)
    return site


def deploy_and_scale_down(spec: ServiceSpec) -> Site:
    site = Site(DB, spec, local_volumes=["old"])
    site.cluster.update("backup", replace(spec, mode=ServiceMode(replicated=Replicated(replicas=0))))
    return site


def set_stopped(site: Site, *, stopped: bool) -> None:
    site.cluster.commit(PutObject(replace(site.cluster.service("backup"), stopped=stopped)))
    site.cluster.advance(10)


def run_rounds(site: Site) -> None:
    """Let the volumes replicate and move. Each round asserts that only tasks on a volume's primary use it."""
    for _ in range(10):
        site.cluster.advance(10)
        site.replicate()


def next_reader_task(site: Site) -> Task:
    (task,) = filter(should_task_run, site.cluster.tasks("backup"))
    return task


@pytest.mark.parametrize("deploy", [deploy_job, deploy_and_stop, deploy_and_scale_down])
@pytest.mark.parametrize("tie", READERS)
def test_volume_fails_over_after_its_own_timeout(tie: str, deploy: Callable[[ServiceSpec], Site]) -> None:
    site = deploy(READERS[tie])
    run_rounds(site)
    site.lose_primary(29)
    assert site.primary == "a", "the old primary's lease may still be valid"

    site.cluster.advance(10)
    assert site.is_serving
    others = [volume.placement.primary for name, volume in site.volumes.items() if name != "data"]
    assert set(others) <= {"a"}


def test_running_service_that_only_reads_still_ties_the_volume() -> None:
    site = Site(DB, READERS["plain volume"])
    site.lose_primary(300)
    assert site.primary == "a"

    set_stopped(site, stopped=True)
    site.cluster.advance(20)
    assert site.is_serving


def test_job_that_writes_still_ties_the_volume() -> None:
    site = deploy_job(service_with_volumes({"data": REPLICATED, "archive": {}}, "backup"))
    site.lose_primary(300)
    assert site.primary == "a"


def test_volume_that_the_reader_writes_waits_for_the_one_that_it_reads() -> None:
    site = deploy_and_stop(reader(archive={"copies": "2", "after": "15s"}))
    site.lose_primary(29)
    assert site.volumes["archive"].placement.primary == "a"

    site.cluster.advance(10)
    assert site.volumes["archive"].placement.primary == site.primary != "a"


def test_replica_prefers_a_node_that_also_suits_the_reader() -> None:
    db = service_with_volumes({"data": {"copies": "1"}})
    (data,) = db.task_template.container_spec.mounts
    backup = with_mount(service_with_volumes({}, "backup"), replace(data, read_only=True))
    site = Site(db, replace(constrain(backup, "node.id!=b"), mode=JOB))
    run_rounds(site)
    assert site.volumes["data"].placement.replicas == ["c"]


def fail_over_and_start_reader(tie: str) -> Site:
    site = deploy_and_stop(READERS[tie])
    site.lose_primary(60)
    set_stopped(site, stopped=False)
    run_rounds(site)
    return site


@pytest.mark.parametrize(
    ("tie", "remedy"),
    [("plain volume", "`shoal volume choose archive c --empty`"), ("host path", "`shoal service repin backup")],
)
def test_reader_waits_for_its_own_data_and_then_joins_the_current_primary(tie: str, remedy: str) -> None:
    site = fail_over_and_start_reader(tie)
    waiting = next_reader_task(site)
    assert (waiting.node_id, waiting.status.state) == ("", TaskState.PENDING)
    assert remedy in waiting.status.err
    assert site.is_serving

    site.cluster.set_node("a", state="ready")
    site.cluster.advance(1)
    assert next_reader_task(site).node_id == "", "node a has only outdated data"

    run_rounds(site)
    assert [task.node_id for task in site.cluster.running("backup")] == [site.primary]
    assert [task.node_id for task in site.cluster.running("db")] == [site.primary]


def test_suggested_command_lets_the_reader_start() -> None:
    site = fail_over_and_start_reader("plain volume")
    request = ChooseVolumeRequest(node=site.primary, empty=True)
    site.cluster.commit(*choose_volume(site.cluster.view, "archive", request))
    run_rounds(site)
    assert [task.node_id for task in site.cluster.running("backup")] == [site.primary]


def test_drain_moves_the_volume_while_the_node_of_a_stopped_reader_is_down() -> None:
    site = deploy_and_stop(READERS["host path"])
    site.lose_primary(60)
    drained = site.primary
    run_rounds(site)
    site.cluster.set_node(drained, availability="drain")
    run_rounds(site)
    assert site.primary not in ("a", drained)
    assert site.is_serving


@pytest.mark.parametrize("tie", ["constraint", "read-only host path"])
@pytest.mark.parametrize("state_of_readers_node", ["down", "ready"])
def test_drain_moves_the_volume_although_an_idle_reader_cannot_follow(tie: str, state_of_readers_node: str) -> None:
    site = deploy_job(READERS[tie])
    run_rounds(site)
    site.lose_primary(60)
    run_rounds(site)
    site.cluster.set_node("a", state=state_of_readers_node)
    run_rounds(site)

    drained = site.primary
    site.cluster.set_node(drained, availability="drain")
    run_rounds(site)
    run_rounds(site)
    assert site.primary != drained
    assert site.is_serving


def world_with_backup_job(seed: int, folder: Path) -> FencingWorld:
    """Return a fencing simulation with a job that reads both volumes, and needs an external volume that only node a has."""
    world = FencingWorld(seed, folder)
    state = world.states[-1]
    backup = with_mount(service_with_volumes({}, "nightly"), EXTERNAL)
    for name in VOLUMES:
        backup = with_mount(backup, Mount(type="volume", source=name, target=f"/{name}", read_only=True))
    job = Service(id="nightly", spec=replace(backup, mode=JOB))
    node = replace(state.nodes["a"], description=NodeDescription(volumes=["old"]))
    world.states.append(state.with_objects([job, node]))
    return world


@pytest.mark.parametrize("seed", range(3))
def test_failover_without_the_reader_never_has_two_writers(seed: int, tmp_path: Path) -> None:
    world = world_with_backup_job(seed, tmp_path)
    simulate(world, 30, faults=False)
    world.cut = manager_links("a")
    simulate(world, 120, faults=False)
    assert world.failovers == 1
    assert world.write_counts["b"] + world.write_counts["c"] > 0
    simulate(world, 300)
