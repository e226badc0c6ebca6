"""Tests that a volume leaves a node that has no free space, on ext4 and in a volume pool, and one whose live sync always fails."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from examples.lab.hosts import Host
from tests.harness.filesystems import MIB, require_filesystem
from tests.harness.lab import ClusterLab, call_host_api, lab, service_containers

pytestmark = pytest.mark.slow
VOLUMES = "/var/lib/shoal/volumes"
DATA = f"{VOLUMES}/shop_data/_data"
COMPOSE_FILE = """
services:
  db:
    image: busybox
    command: sleep 100000
    stop_signal: SIGKILL
    volumes: ["data:/data"]
volumes:
  data:
    x-shoal: {%s}
"""


@pytest.fixture
def cluster_lab(tmp_path: Path) -> Iterator[ClusterLab]:
    require_filesystem("ext4")
    with lab(managers=1, workers=1, disk=1500 * MIB, disks=str(tmp_path / "disks")) as running_lab:
        yield running_lab


def run_python(host: Host, module: str, statement: str) -> None:
    program = f"from pathlib import Path; from {module} import *; {statement}"
    host.run("env", f"PYTHONPATH={Path(__file__).parents[2]}", sys.executable, "-c", program, timeout=300)


def fill(host: Host, directory: str) -> None:
    run_python(host, "tests.harness.filesystems", f"fill_filesystem(Path('{directory}/filler'))")


def volume_status(cluster_lab: ClusterLab) -> Any:
    return call_host_api(cluster_lab.managers[0], "/shoal/v1/cluster/volumes")[0]


def deploy_on_worker(cluster_lab: ClusterLab, directory: Path, options: str) -> None:
    manager = cluster_lab.managers[0]
    (directory / "compose.yaml").write_text(COMPOSE_FILE % options)
    manager.docker("node", "update", "--availability", "drain", manager.name)
    manager.shoal("up", "-d", "-f", str(directory / "compose.yaml"), "-p", "shop")
    cluster_lab.cluster.until(lambda: service_containers(cluster_lab.workers[0], "shop_db"), "the service runs")
    manager.docker("node", "update", "--availability", "active", manager.name)


def write_table(host: Host, size: int) -> str:
    host.run("sh", "-c", f"head -c {size} /dev/urandom >{DATA}/table; sync -f {DATA}", timeout=300)
    return checksum(host)


def checksum(host: Host) -> str:
    return host.run("cksum", f"{DATA}/table", timeout=300)


def drain_worker(cluster_lab: ClusterLab) -> None:
    manager = cluster_lab.managers[0]
    worker = cluster_lab.workers[0]
    manager.docker("node", "update", "--availability", "drain", worker.name)
    cluster_lab.cluster.until(lambda: service_containers(manager, "shop_db"), "the service has moved", timeout=200)
    cluster_lab.cluster.until(lambda: "shop_data" not in worker.run("ls", VOLUMES), "the old node frees the volume")
    assert not volume_status(cluster_lab).get("Losses")
    assert "shoal-sync" not in worker.run("cat", "/proc/mounts")


def test_volume_with_large_changes_leaves_a_disk_with_no_free_block(cluster_lab: ClusterLab, tmp_path: Path) -> None:
    deploy_on_worker(cluster_lab, tmp_path, "copies: 1, every: 1h")
    cluster_lab.cluster.until(
        lambda: any(replica["Taken"] for replica in volume_status(cluster_lab)["Copies"]), "the volume has a replica"
    )
    expected = write_table(cluster_lab.workers[0], 400 * MIB)
    fill(cluster_lab.workers[0], "/var/lib/shoal")
    drain_worker(cluster_lab)
    assert checksum(cluster_lab.managers[0]) == expected


def test_volume_leaves_the_only_manager_when_its_disk_is_full(cluster_lab: ClusterLab, tmp_path: Path) -> None:
    manager = cluster_lab.managers[0]
    worker = cluster_lab.workers[0]
    deploy_on_worker(cluster_lab, tmp_path, "")
    drain_worker(cluster_lab)
    manager.docker("node", "update", "--availability", "active", worker.name)
    expected = write_table(manager, MIB)
    fill(manager, "/var/lib/shoal")

    manager.docker("node", "update", "--availability", "drain", manager.name)
    cluster_lab.cluster.until(lambda: service_containers(worker, "shop_db"), "the service has moved", timeout=200)
    assert checksum(worker) == expected


def test_pool_is_mounted_at_startup_grows_and_can_be_left_when_full(cluster_lab: ClusterLab, tmp_path: Path) -> None:
    require_filesystem("xfs")
    worker = cluster_lab.workers[0]
    unmount = ("worker.volumes.pool.devices", f"unmount_pool(Path('{VOLUMES}'))")
    worker.docker("volume", "create", "earlier")
    worker.stop()
    run_python(worker, "shoal.install.volume_pool", "plan_volume_pool(Path('/var/lib/shoal'), 'file').create()")
    run_python(worker, *unmount)
    try:
        worker.start()
        assert "earlier" in worker.docker("volume", "ls")
        cluster_lab.cluster.until_ready()
        deploy_on_worker(cluster_lab, tmp_path, "")
        expected = write_table(worker, 300 * MIB)
        cluster_lab.cluster.until(
            lambda: int(worker.run("stat", "-f", "-c", "%a", VOLUMES)) * 4096 > 200 * MIB, "the pool has grown"
        )
        fill(worker, "/var/lib/shoal")
        fill(worker, f"{VOLUMES}/earlier/_data")
        drain_worker(cluster_lab)
        assert checksum(cluster_lab.managers[0]) == expected
    finally:
        worker.stop()
        run_python(worker, *unmount)


def test_failed_pool_is_reported_and_its_volume_fails_over(cluster_lab: ClusterLab, tmp_path: Path) -> None:
    require_filesystem("xfs")
    manager = cluster_lab.managers[0]
    worker = cluster_lab.workers[0]
    worker.stop()
    run_python(worker, "shoal.install.volume_pool", "plan_volume_pool(Path('/var/lib/shoal'), 'file').create()")
    worker.start()
    cluster_lab.cluster.until_ready()
    deploy_on_worker(cluster_lab, tmp_path, "copies: 1, failover_after: 20s")
    cluster_lab.cluster.until(
        lambda: any(replica["Taken"] for replica in volume_status(cluster_lab)["Copies"]), "the volume has a replica"
    )

    worker.run("xfs_io", "-x", "-c", "shutdown", VOLUMES)
    cluster_lab.cluster.until(lambda: service_containers(manager, "shop_db"), "the service fails over", timeout=200)
    command = [sys.executable, "-m", "shoal", "-H", manager.url, "doctor"]
    report = " ".join(subprocess.run(command, capture_output=True, text=True, check=False).stdout.split())
    assert "this node is down: volume pool failure" in report
    assert "dmesg" in report


def test_volume_whose_live_sync_always_fails_is_drained(cluster_lab: ClusterLab, tmp_path: Path) -> None:
    deploy_on_worker(cluster_lab, tmp_path, "copies: 1, pre_copy: 'false'")
    expected = write_table(cluster_lab.workers[0], MIB)
    cluster_lab.cluster.until(lambda: "pre_copy" in volume_status(cluster_lab)["Trouble"], "the sync fails")
    drain_worker(cluster_lab)
    assert checksum(cluster_lab.managers[0]) == expected


def test_service_keeps_running_while_the_move_is_blocked(cluster_lab: ClusterLab, tmp_path: Path) -> None:
    worker = cluster_lab.workers[0]
    deploy_on_worker(cluster_lab, tmp_path, "")
    tasks = service_containers(worker, "shop_db")
    worker.docker("run", "-d", "--name", "shell", "-v", "shop_data:/data", "busybox", "sleep", "100000")
    cluster_lab.managers[0].shoal("volume", "move", "--detach", "shop_data", "manager1")
    cluster_lab.cluster.until(lambda: "container shell" in volume_status(cluster_lab)["Trouble"], "the move is blocked")
    assert service_containers(worker, "shop_db") == tasks

    worker.docker("rm", "-f", "shell")
    drain_worker(cluster_lab)
