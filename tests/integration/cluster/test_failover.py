"""Tests recovery from killed or frozen managers, lost or partitioned workers, and full disks, without needless task restarts."""

import subprocess
import time
from collections import Counter
from collections.abc import Iterator

import pytest

from examples.lab.host import Host
from examples.lab.layout import LabError
from tests.harness.lab import ClusterLab, call_host_api, lab, tasks_on
from tests.harness.services import SLEEP
from tests.harness.wait import until

REPLICAS = 7
HEARTBEAT_GRACE = 5.0  # seconds without a heartbeat before a node is marked down
CREATE = ("service", "create", "--detach", "--no-resolve-image", "--stop-signal", "KILL", "--restart-delay", "0s")

Tasks = dict[str, str]  # id → host


@pytest.fixture(scope="module")
def cluster() -> Iterator[ClusterLab]:
    with lab(managers=3, workers=2) as lab_cluster:
        lab_cluster.cluster.ask(*CREATE, "--name", "web", "--replicas", str(REPLICAS), "busybox", *SLEEP)
        lab_cluster.cluster.until_running("web", REPLICAS)
        yield lab_cluster


@pytest.fixture(autouse=True)
def restore_cluster(cluster: ClusterLab) -> Iterator[None]:
    """Restore the cluster after each test, until every host runs exactly the tasks assigned to it."""
    yield
    cluster.heal()
    for host in cluster.hosts:
        if host.init is not None:
            host.thaw()
            host.unfill()
    cluster.each(Host.start)
    cluster.cluster.until_ready()
    for name in service_names(cluster.managers[0]) - {"web"}:
        call_host_api(cluster.managers[0], f"/services/{name}", method="DELETE")
    cluster.cluster.until_running("web", REPLICAS)
    for host in cluster.hosts:
        cluster.cluster.until(
            lambda placed_on=host: runs_assigned_tasks(cluster, placed_on), f"{host.name} runs its assigned tasks"
        )  # type: ignore[misc]


def runs_assigned_tasks(lab_cluster: ClusterLab, host: Host) -> bool:
    return tasks_on(host) == {id for id, placed_on in running_tasks(lab_cluster).items() if placed_on == host.name}


def running_tasks(lab_cluster: ClusterLab) -> Tasks:
    return {task.id: task.host for task in lab_cluster.cluster.running("web")}


def tasks_at(tasks: Tasks, *hosts: Host) -> Tasks:
    names = [host.name for host in hosts]
    return {id: placed_on for id, placed_on in tasks.items() if placed_on in names}


def tasks_except(tasks: Tasks, *hosts: Host) -> Tasks:
    names = [host.name for host in hosts]
    return {id: placed_on for id, placed_on in tasks.items() if placed_on not in names}


def other_managers(lab_cluster: ClusterLab, host: Host) -> list[Host]:
    return [manager for manager in lab_cluster.managers if manager.name != host.name]


def host_names(hosts: list[Host]) -> str:
    return ",".join(host.name for host in hosts)


def try_create_service(manager: Host, name: str) -> str:
    """Try once to create a service with no replicas. Return "" on success, or the error; the service may exist despite an error."""
    try:
        manager.docker(*CREATE, "--name", name, "--replicas", "0", "busybox", *SLEEP, timeout=15)
    except LabError as error:
        return str(error)
    return ""


def until_created(manager: Host, name: str) -> None:
    until(lambda: (error := try_create_service(manager, name)) == "" or "already exists" in error, f"{name} is created")


def service_names(manager: Host) -> set[str]:
    return {service["Spec"]["Name"] for service in call_host_api(manager, "/services", timeout=15)}


def wait_for_new_leader(lab_cluster: ClusterLab, leader: Host) -> Host:
    def find_new_leader() -> Host | None:
        for manager in other_managers(lab_cluster, leader):
            nodes = call_host_api(manager, "/nodes", timeout=15)
            elected = [n["Description"]["Hostname"] for n in nodes if (n.get("ManagerStatus") or {}).get("Leader")]
            if elected and elected != [leader.name]:
                return lab_cluster.host(elected[0])
        return None

    elected = until(find_new_leader, "another manager is the leader")
    assert elected is not None
    return elected


def busiest_worker(lab_cluster: ClusterLab) -> Host:
    tasks = Counter(running_tasks(lab_cluster).values())
    return max(lab_cluster.workers, key=lambda worker: tasks[worker.name])


def test_killed_leader_is_replaced_without_restarting_other_tasks(cluster: ClusterLab) -> None:
    before, leader = running_tasks(cluster), cluster.cluster.leader()
    leader.kill()
    until_created(other_managers(cluster, leader)[0], "next")
    cluster.cluster.until_running("web", REPLICAS, without=[leader])
    survivors = tasks_except(before, leader)
    assert survivors.items() <= running_tasks(cluster).items()
    leader.start()
    cluster.cluster.until_ready()
    assert service_names(leader) == {"web", "next"}
    until(lambda: not tasks_on(leader) & set(before), "the old leader's tasks have stopped")
    assert survivors.items() <= running_tasks(cluster).items()


def test_only_the_tasks_of_a_lost_worker_are_rescheduled(cluster: ClusterLab) -> None:
    before, worker = running_tasks(cluster), busiest_worker(cluster)
    assert tasks_at(before, worker)
    worker.kill()
    cluster.cluster.until_running("web", REPLICAS, without=[worker])
    after = running_tasks(cluster)
    assert tasks_except(before, worker).items() <= after.items()
    worker.start()
    cluster.cluster.until_ready()
    until(lambda: not tasks_on(worker), "the worker's old tasks have stopped")
    assert running_tasks(cluster) == after


def test_partitioned_worker_keeps_its_tasks_until_it_reconnects(cluster: ClusterLab) -> None:
    worker = busiest_worker(cluster)
    before = running_tasks(cluster)
    worker_tasks = set(tasks_at(before, worker))
    assert worker_tasks
    cluster.cut(worker.name)
    cluster.cluster.until_running("web", REPLICAS, without=[worker])
    after = running_tasks(cluster)
    assert tasks_except(before, worker).items() <= after.items()
    assert tasks_on(worker) == worker_tasks
    cluster.heal()
    cluster.cluster.until_ready()
    until(lambda: not tasks_on(worker), "the duplicate tasks have stopped")
    assert running_tasks(cluster) == after


def test_frozen_leader_restarts_no_tasks_when_thawed(cluster: ClusterLab) -> None:
    before, leader = running_tasks(cluster), cluster.cluster.leader()
    leader.freeze("manager")
    late = subprocess.Popen(
        ["docker", "-H", leader.url, *CREATE, "--name", "late", "--replicas", "0", "busybox", *SLEEP],
        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
    )  # fmt: skip
    wait_for_new_leader(cluster, leader)
    until_created(other_managers(cluster, leader)[0], "next")
    deadline = time.monotonic() + HEARTBEAT_GRACE * 1.5
    until(lambda: time.monotonic() > deadline, "the manager has been frozen for longer than the grace period")
    assert running_tasks(cluster) == before
    leader.thaw()
    _, stderr = late.communicate(timeout=30)
    cluster.cluster.until_ready()
    assert cluster.cluster.leader().name != leader.name
    expected = {"web", "next"} | ({"late"} if late.returncode == 0 else set())
    for manager in cluster.managers:
        names = service_names(manager)
        assert names - {"late"} == expected - {"late"}
        assert late.returncode or "late" in names, "an acknowledged write was lost"
        assert not late.returncode or stderr.strip()
    assert running_tasks(cluster) == before


@pytest.mark.parametrize("one_way", [True, False], ids=["out", "both"])
def test_a_leader_that_cannot_reach_the_others_is_replaced(cluster: ClusterLab, one_way: bool) -> None:
    before, leader = running_tasks(cluster), cluster.cluster.leader()
    cluster.cut(leader.name, host_names(other_managers(cluster, leader)), one_way=one_way)
    wait_for_new_leader(cluster, leader)
    until_created(other_managers(cluster, leader)[1], "next")
    assert tasks_except(before, leader).items() <= running_tasks(cluster).items()
    cluster.heal()
    cluster.cluster.until_ready()
    assert service_names(leader) == {"web", "next"}
    assert tasks_except(before, leader).items() <= running_tasks(cluster).items()


@pytest.fixture
def long_heartbeat(cluster: ClusterLab) -> Iterator[None]:
    """Raise the heartbeat period, so that a daemon can restart on a busy machine without its node being marked down."""
    update = ("swarm", "update", "--dispatcher-heartbeat")
    cluster.cluster.ask(*update, "60s")
    yield
    cluster.cluster.ask(*update, f"{HEARTBEAT_GRACE:.0f}s")


@pytest.mark.usefixtures("long_heartbeat")
def test_a_full_disk_of_the_leader_loses_nothing(cluster: ClusterLab) -> None:
    before, leader = running_tasks(cluster), cluster.cluster.leader()
    leader.fill()
    created: set[str] = set()
    for number, manager in enumerate([*other_managers(cluster, leader), leader]):
        error = try_create_service(manager, f"full{number}")
        assert (
            not error or "no space left" in error or "waiting for a quorum" in error or "may still commit" in error
        ), error
        created |= set() if error else {f"full{number}"}
    assert running_tasks(cluster) == before
    leader.unfill()
    until_created(leader, "again")
    for manager in cluster.managers:
        assert created | {"web", "again"} <= service_names(manager)
    leader.kill_daemon()
    leader.start()
    cluster.cluster.until_ready()
    assert created | {"web", "again"} <= service_names(leader)
    assert running_tasks(cluster) == before


def test_freezing_all_managers_restarts_no_tasks(cluster: ClusterLab) -> None:
    before = running_tasks(cluster)
    for manager in cluster.managers:
        manager.freeze("manager")
    deadline = time.monotonic() + HEARTBEAT_GRACE * 1.3
    until(lambda: time.monotonic() > deadline, "the managers have been frozen for longer than the grace period")
    for manager in cluster.managers:
        manager.thaw()
    until_created(cluster.managers[0], "next")
    cluster.cluster.until_ready()
    assert running_tasks(cluster) == before
