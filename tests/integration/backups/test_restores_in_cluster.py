"""Tests restores of a service's volume: from directories after the volume has moved, and on a nearly full disk."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from examples.lab.hosts import Host
from examples.lab.layout import LabError
from tests.harness.lab import ClusterLab, lab, service_containers

COMPOSE_FILE = """
services:
  db: {image: busybox, command: sleep 100000, stop_signal: SIGKILL, volumes: ["data:/data"]}
volumes:
  data: {x-shoal: {copies: 0}}
"""
RESTORE = ("volume", "restore", "shop_data", "--from", "local")
BACK_UP = ("volume", "backup", "shop_data", "--to", "local")


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[ClusterLab]:
    """Yield a cluster whose worker has the volume."""
    with lab(managers=1, workers=1) as cluster_lab:
        manager = cluster_lab.managers[0]
        (tmp_path / "compose.yaml").write_text(COMPOSE_FILE)
        manager.docker("node", "update", "--availability", "pause", manager.name)
        manager.shoal("up", "--wait", "-f", str(tmp_path / "compose.yaml"), "-p", "shop")
        manager.docker("node", "update", "--availability", "active", manager.name)
        manager.shoal("volume", "target", "add", "local", "/var/lib/backups")
        yield cluster_lab


def run_in_db(cluster_lab: ClusterLab, host: Host, script: str) -> str:
    cluster_lab.cluster.until(lambda: service_containers(host, "shop_db"), f"the database runs on {host.name}")
    return host.docker("exec", service_containers(host, "shop_db")[0], "sh", "-c", script).strip()


def test_restore_names_the_node_that_kept_the_backup(shop: ClusterLab) -> None:
    manager, worker = shop.hosts
    run_in_db(shop, worker, "echo saved >/data/rows")
    manager.shoal(*BACK_UP)
    manager.shoal("volume", "move", "shop_data", manager.name)
    run_in_db(shop, manager, "echo lost >/data/rows")

    assert worker.name in manager.shoal("volume", "snapshots", "local", "shop_data")
    assert "rows" in manager.shoal("volume", "files", "shop_data", "--from", "local")
    manager.shoal(*RESTORE, "--to", "old")
    assert "old" in worker.docker("volume", "ls", "-q").split()

    with pytest.raises(LabError, match=f"node {worker.name} has a backup") as failure:
        manager.shoal(*RESTORE, "--in-place")
    for command in str(failure.value).split("`")[-2].split(" && "):
        manager.shoal(*command.split()[1:])
    assert run_in_db(shop, worker, "cat /data/rows") == "saved"


def test_service_resumes_with_its_data_if_the_backup_does_not_fit(shop: ClusterLab) -> None:
    manager, worker = shop.hosts
    run_in_db(shop, worker, "dd if=/dev/urandom of=/data/film bs=1M count=40; echo saved >/data/rows")
    manager.shoal(*BACK_UP)
    run_in_db(shop, worker, "echo current >/data/rows")
    worker.fill(leave=43 << 20)

    running = service_containers(worker, "shop_db")
    with pytest.raises(LabError, match=r"(?s)may not fit.*Nothing was changed"):
        manager.shoal(*RESTORE, "--in-place")
    assert service_containers(worker, "shop_db") == running

    with pytest.raises(LabError, match=f"(?s)may not fit.*not enough disk space .* of node {worker.name}"):
        manager.shoal(*RESTORE, "--in-place", "--yes")
    assert run_in_db(shop, worker, "cat /data/rows") == "current"

    manager.shoal(*RESTORE, "--in-place", "--use-reserve")
    assert run_in_db(shop, worker, "cat /data/rows") == "saved"


def test_service_keeps_running_if_the_disk_can_spare_nothing(shop: ClusterLab) -> None:
    manager, worker = shop.hosts
    run_in_db(shop, worker, "dd if=/dev/urandom of=/data/film bs=1M count=40")
    manager.shoal(*BACK_UP)
    containers = service_containers(worker, "shop_db")
    worker.fill(leave=4 << 20)

    with pytest.raises(LabError, match="--use-reserve"):
        manager.shoal(*RESTORE, "--in-place")
    assert service_containers(worker, "shop_db") == containers
