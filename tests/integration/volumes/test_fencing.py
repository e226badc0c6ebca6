"""Tests that a replicated volume never has two writers, with real daemons that are partitioned and killed."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from examples.lab.host import Host
from tests.harness.lab import ClusterLab, call_host_api, lab, service_containers
from tests.harness.write_log import has_replica, written_lines
from worker.runtime.cgroups import Cgroup
from worker.runtime.layout import OciBundleLayout
from worker.storage.fencing.deadline_file import SUSPENDED_MARKER
from worker.storage.fencing.lease import seconds_since_boot

FAILOVER_AFTER = 40  # seconds
COMPOSE_FILE = f"""
services:
  db:
    image: busybox
    command: sh -c 'trap "" TERM; while :; do echo "$$(cat /proc/uptime) $$TASK_ID" >>/data/log; sleep 0.1; done'
    environment: ["TASK_ID={{{{.Task.ID}}}}"]
    volumes: ["data:/data"]
volumes:
  data:
    x-shoal: {{copies: 1, failover_after: {FAILOVER_AFTER}s}}
"""


@pytest.fixture
def lab_cluster(tmp_path: Path) -> Iterator[ClusterLab]:
    """Create a lab for each test, because a failover cannot be undone."""
    with lab(managers=1, workers=2) as cluster:
        file = tmp_path / "compose.yaml"
        file.write_text(COMPOSE_FILE)
        cluster.managers[0].docker("node", "update", "--availability", "drain", "manager1")
        cluster.managers[0].shoal("up", "-d", "-f", str(file), "-p", "shop")
        cluster.cluster.until(lambda: has_replica(cluster), "a replica exists")
        cluster.cluster.until(lambda: any(map(written_lines, cluster.workers)), "the task writes")
        yield cluster


def writing_host(lab_cluster: ClusterLab) -> Host:
    return next(host for host in lab_cluster.workers if service_containers(host, "shop_db"))


def test_primary_keeps_writing_while_no_manager_is_running(lab_cluster: ClusterLab) -> None:
    primary, manager = writing_host(lab_cluster), lab_cluster.managers[0]
    manager.kill()
    started_at, task = written_lines(primary)[-1]
    lab_cluster.cluster.until(
        lambda: written_lines(primary)[-1][0] > started_at + FAILOVER_AFTER + 10,
        "the primary keeps writing past the failover timeout",
        timeout=90,
    )
    manager.start()
    lab_cluster.cluster.until_ready()
    assert written_lines(primary)[-1][1] == task, "the task was not replaced"


def test_partitioned_primary_is_fenced_before_replica_is_promoted(lab_cluster: ClusterLab) -> None:
    old = writing_host(lab_cluster)
    new = next(host for host in lab_cluster.workers if host is not old)
    lab_cluster.cut(old.name, "all")
    old.kill_daemon()
    lab_cluster.cluster.until(lambda: written_lines(new), "the replica is promoted", timeout=120)
    last = written_lines(old)[-1]
    lab_cluster.cluster.until(lambda: written_lines(new)[-1][1] != last[1], "there is a new writer")
    first = next(line for line in written_lines(new) if line[1] != last[1])
    assert written_lines(old)[-1] == last, "the old primary has stopped writing"
    assert first[0] - last[0] > 1, "the old writer stopped before the new one started"


def redeploy(lab_cluster: ClusterLab, directory: Path, options: str) -> tuple[Host, Host]:
    """Replace the volume's failover timeout with `options`. Return the primary and the replica's node."""
    file = directory / "compose.yaml"
    file.write_text(COMPOSE_FILE.replace(f"failover_after: {FAILOVER_AFTER}s", options))
    lab_cluster.managers[0].shoal("up", "--wait", "-f", str(file), "-p", "shop")
    primary = writing_host(lab_cluster)
    return primary, next(host for host in lab_cluster.workers if host is not primary)


def suspended_bundles(host: Host) -> list[Path]:
    return [marker.parent for marker in host.root.glob(f"run/shoal/containers/*/{SUSPENDED_MARKER}")]


def is_suspended(host: Host) -> bool:
    """Return whether a container is marked as suspended and has frozen, which happens after it is marked."""
    cgroup_paths = [OciBundleLayout(bundle.name, bundle).cgroup_path() for bundle in suspended_bundles(host)]
    return any(Cgroup(host.group.path + path).is_fully_frozen() for path in cgroup_paths)


def test_isolated_primary_pauses_its_writer_until_the_partition_heals(lab_cluster: ClusterLab, tmp_path: Path) -> None:
    primary, _ = redeploy(lab_cluster, tmp_path, "failover_after: 1h")
    lab_cluster.cut(primary.name, "all")
    lab_cluster.cluster.until(lambda: is_suspended(primary), "the writer is paused")
    assert "(paused by fencing)" in primary.docker("ps")
    last = written_lines(primary)[-1]
    primary.kill_daemon()
    primary.start()
    lab_cluster.cluster.until(lambda: service_containers(primary, "shop_db"), "the daemon has restarted")
    lab_cluster.cluster.until(lambda: seconds_since_boot() > last[0] + 2, "twenty more writes are due")
    assert written_lines(primary)[-1] == last

    lab_cluster.heal()
    lab_cluster.cluster.until(lambda: written_lines(primary)[-1] != last, "writes resume", timeout=120)
    lab_cluster.cluster.until(lambda: not suspended_bundles(primary), "the writer is no longer marked as suspended")
    assert written_lines(primary)[-1][1] == last[1], "the task was not replaced"


def test_manual_failover_keeps_the_writes_of_the_unfenced_primary(lab_cluster: ClusterLab, tmp_path: Path) -> None:
    old, new = redeploy(lab_cluster, tmp_path, "failover_after: never")
    cluster = lab_cluster.cluster
    lab_cluster.cut(old.name, "all")
    command = f"volume choose shop_data {new.name}"
    cluster.until(lambda: any(command in task.error for task in cluster.tasks("shop_db")), "the task names the command")
    lab_cluster.managers[0].shoal(*command.split())
    cluster.until_running("shop_db", 1, without=[old])
    assert written_lines(new)[0] == written_lines(old)[0]

    promoted_at = seconds_since_boot()
    cluster.until(lambda: written_lines(old)[-1][0] > promoted_at, "the old primary still writes")
    late_write = written_lines(old)[-1]
    lab_cluster.heal()
    cluster.until(lambda: late_write in written_lines(old, "shop_data.before-2"), "its data is set aside", timeout=120)


def test_failover_after_a_clean_shutdown_loses_no_write(lab_cluster: ClusterLab, tmp_path: Path) -> None:
    old, new = redeploy(lab_cluster, tmp_path, "failover_after: 15s, every: 1h")
    cluster = lab_cluster.cluster
    cluster.ask("node", "update", "--availability", "pause", new.name)  # the volume cannot move before the shutdown
    old.shut_down()
    log = "shoal/volumes/shop_data/_data/log"
    written = (old.disk / log).read_text()

    cluster.ask("node", "update", "--availability", "active", new.name)
    cluster.until_running("shop_db", 1, without=[old], timeout=120)
    assert (new.disk / log).read_text().startswith(written)
    [volume] = call_host_api(lab_cluster.managers[0], "/shoal/v1/cluster/volumes")
    assert not volume["Losses"]

    old.start()
    cluster.until(lambda: not (old.disk / log).exists(), "the former primary is demoted")
    assert not [*old.disk.glob("shoal/volumes/shop_data.before-*")]
