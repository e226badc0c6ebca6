"""Tests replication, failover and moves of a service's volumes on a cluster whose hosts fail and return."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from examples.lab.hosts import Host
from tests.harness.lab import ClusterLab, call_host_api, lab, service_containers

COMPOSE_FILE = """
services:
  db:
    image: busybox
    command: sh -c 'cat /data/runs; cat /proc/sys/kernel/random/uuid >>/data/runs; exec sleep 100000'
    stop_signal: SIGKILL
    volumes: ["data:/data", "dumps:/dumps"]
volumes:
  dumps:
    x-shoal: {copies: 1, failover_after: 30s, pause: off, pre_copy: sh -c 'cat /data/runs >/dumps/all || true', post_copy: rm -f /dumps/all}
  data:
    x-shoal: {copies: 1, failover_after: 30s}
"""


@pytest.fixture(scope="module")
def cluster_lab() -> Iterator[ClusterLab]:
    with lab(managers=1, workers=3) as running_lab:
        running_lab.managers[0].docker("node", "update", "--availability", "drain", "manager1")
        yield running_lab


@pytest.fixture
def shop(cluster_lab: ClusterLab, tmp_path: Path) -> Iterator[None]:
    """Deploy the stack and wait until its task has written. Afterwards, remove the stack with all of its volumes."""
    manager, file = cluster_lab.managers[0], tmp_path / "compose.yaml"
    file.write_text(COMPOSE_FILE)
    manager.shoal("up", "-d", "-f", str(file), "-p", "shop")
    cluster_lab.cluster.until(lambda: replica_nodes(cluster_lab), "the volume has a replica")
    cluster_lab.cluster.until(lambda: len(recorded_runs(primary_host(cluster_lab))) == 1, "its task has written")
    yield
    for host in cluster_lab.workers:
        host.start()
    cluster_lab.cluster.until_ready()
    manager.shoal("down", "-v", "-p", "shop")
    until_shop_placements_are_removed(cluster_lab)
    for host in cluster_lab.workers:
        for name in shop_volumes(host):  # set aside by a failover
            host.docker("volume", "rm", "--force", name)


def until_shop_placements_are_removed(cluster_lab: ClusterLab) -> None:
    for name in ("shop_data", "shop_dumps"):
        cluster_lab.cluster.until(
            lambda name=name: not volume_status(cluster_lab, name)["Home"], f"the placement of {name} is removed"
        )


def volume_status(cluster_lab: ClusterLab, name: str = "shop_data") -> dict[str, Any]:
    volumes: list[dict[str, Any]] = call_host_api(cluster_lab.managers[0], "/shoal/v1/cluster/volumes")
    return next((volume for volume in volumes if volume["Name"] == name), {"Home": "", "Copies": []})


def volume_names(host: Host) -> list[str]:
    return [volume["Name"] for volume in call_host_api(host, "/volumes")["Volumes"]]


def shop_volumes(host: Host) -> list[str]:
    return sorted(name for name in volume_names(host) if name.startswith("shop_"))


def primary_host(cluster_lab: ClusterLab) -> Host:
    return cluster_lab.host(volume_status(cluster_lab)["Home"])


def replica_nodes(cluster_lab: ClusterLab, name: str = "shop_data") -> list[str]:
    return [replica["Node"] for replica in volume_status(cluster_lab, name)["Copies"] if replica["Taken"]]


def recorded_runs(host: Host) -> list[str]:
    """Return the hostnames that successive tasks appended to the volume, as read by the task on `host`."""
    return [
        line
        for task in service_containers(host, "shop_db")
        for line in host.docker("exec", task, "cat", "/data/runs").split()
    ]


def replica_has_data(host: Host) -> bool:
    """Return whether the host's replica contains what the task wrote."""
    return bool(host.run("sh", "-c", "cat /var/lib/shoal/volumes/.copies/shop_data/data/runs || true"))


@pytest.mark.usefixtures("shop")
def test_a_service_goes_on_from_a_copy_when_its_node_is_lost(cluster_lab: ClusterLab) -> None:
    first = primary_host(cluster_lab)
    # The first snapshot may predate the task's write. In that case the next one includes it.
    cluster_lab.cluster.until(
        lambda: any(map(replica_has_data, map(cluster_lab.host, replica_nodes(cluster_lab)))),
        "a replica has the data",
        timeout=150,
    )
    cluster_lab.cluster.until(
        lambda: replica_nodes(cluster_lab, "shop_dumps"), "the other volume has a replica too", timeout=150
    )
    first.kill()
    cluster_lab.cluster.until(lambda: primary_host(cluster_lab) != first, "a replica is promoted", timeout=90)
    second = primary_host(cluster_lab)
    cluster_lab.cluster.until(lambda: len(recorded_runs(second)) == 2, "the service resumes with its data")
    first.start()
    cluster_lab.cluster.until(lambda: volume_status(cluster_lab)["Aside"], "the old primary's data is set aside")
    assert volume_status(cluster_lab)["Aside"] == [{"Node": first.name, "Name": "shop_data.before-2"}]
    cluster_lab.cluster.until(
        lambda: shop_volumes(first) == ["shop_data.before-2", "shop_dumps.before-2"], "both volumes are set aside"
    )

    manager = cluster_lab.managers[0]
    assert f"later writes are on {first.name} in volume shop_data.before-2" in manager.shoal("service", "ps", "shop_db")
    lost_run = recorded_runs(primary_host(cluster_lab))[-1]
    cluster_lab.cluster.until(lambda: volume_status(cluster_lab, "shop_dumps")["Aside"], "the managers know of both")
    assert f"shop_data is on {first.name}" in manager.shoal("volume", "revert", "shop_data")
    cluster_lab.cluster.until(lambda: len(recorded_runs(first)) == 2, "the service resumes with the set-aside data")
    assert lost_run not in recorded_runs(first)
    assert [volume_status(cluster_lab, name)["Losses"] for name in ("shop_data", "shop_dumps")] == [[], []]


@pytest.mark.usefixtures("shop")
def test_a_volume_moves_with_its_service(cluster_lab: ClusterLab) -> None:
    first = primary_host(cluster_lab)
    before = len(recorded_runs(first))
    target = next(host for host in cluster_lab.workers if host.name not in (first.name, *replica_nodes(cluster_lab)))
    output = cluster_lab.managers[0].shoal("volume", "move", "shop_data", target.name)
    assert f"shop_data is on {target.name}" in output
    cluster_lab.cluster.until(
        lambda: len(recorded_runs(target)) == before + 1, "the service resumes on the target node"
    )
    cluster_lab.cluster.until(
        lambda: "shop_data" not in volume_names(first), "the volume is removed from the old primary"
    )
    assert [name for name in volume_names(first) if name.startswith("shop_data.before-")] == []


@pytest.mark.usefixtures("shop")
def test_a_backup_has_what_the_command_before_it_made(cluster_lab: ClusterLab) -> None:
    host = primary_host(cluster_lab)
    host.shoal("volume", "backup", "shop_dumps", "--to", "/var/lib/backups")
    host.shoal("volume", "restore", "shop_dumps", "--from", "/var/lib/backups", "--to", "saved")
    assert host.run("cat", "/var/lib/shoal/volumes/saved/_data/all").split() == recorded_runs(host)
    cluster_lab.cluster.until(
        lambda: not host.run("ls", "/var/lib/shoal/volumes/shop_dumps/_data"), "the dump is removed"
    )


def test_task_that_never_started_does_not_block_volume_move(cluster_lab: ClusterLab) -> None:
    manager = cluster_lab.managers[0]
    mount = {"Type": "volume", "Source": "late", "Target": "/data", "VolumeOptions": {"Labels": {"shoal.copies": "0"}}}
    spec = {
        "Name": "late",
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox", "Mounts": [mount]}},
        "DependsOn": [{"Service": "nobody", "Condition": "started"}],
    }
    call_host_api(manager, "/services/create", method="POST", body=spec)
    cluster_lab.cluster.until(
        lambda: [task.state for task in cluster_lab.cluster.tasks("late")] == ["Ready"], "the task is prepared"
    )
    first = cluster_lab.host(cluster_lab.cluster.tasks("late")[0].host)
    manager.shoal("volume", "move", "late", next(host.name for host in cluster_lab.workers if host is not first))
    cluster_lab.cluster.until(lambda: "late" not in volume_names(first), "the volume is removed from the old primary")
    manager.docker("service", "rm", "late")


def test_recovered_node_stops_old_task_before_starting_new_one(cluster_lab: ClusterLab) -> None:
    manager, mount = cluster_lab.managers[0], "source=slow,target=/data,volume-label=shoal.copies=0"
    script = "echo began >>/data/log; trap 'sleep 3; echo ended >>/data/log; exit' TERM; sleep 100000 & wait"
    options = ("--detach", "--no-resolve-image", "--name", "slow", "--restart-delay", "0s", "--mount", mount)
    manager.docker("service", "create", *options, "busybox", "sh", "-c", script)
    cluster_lab.cluster.until_running("slow", 1)
    host = cluster_lab.host(cluster_lab.cluster.running("slow")[0].host)
    host.kill_daemon()
    cluster_lab.cluster.until(lambda: not cluster_lab.cluster.running("slow"), "the task waits for its node")
    manager.docker("service", "update", "--detach", "--force", "slow")
    cluster_lab.cluster.until(
        lambda: len(cluster_lab.cluster.tasks("slow")) == 2, "a replacement task waits for the node"
    )
    host.start()

    def log() -> list[str]:
        return host.run("cat", "/var/lib/shoal/volumes/slow/_data/log").split()

    cluster_lab.cluster.until(lambda: len(log()) == 3, "the old task has exited and the new one has started")
    assert log() == ["began", "ended", "began"]
    manager.docker("service", "rm", "slow")


@pytest.mark.usefixtures("shop")
def test_a_drained_node_gives_its_volumes_away(cluster_lab: ClusterLab) -> None:
    first = primary_host(cluster_lab)
    before = len(recorded_runs(first))
    cluster_lab.managers[0].docker("node", "update", "--availability", "drain", first.name)
    try:
        cluster_lab.cluster.until(
            lambda: primary_host(cluster_lab) != first and len(recorded_runs(primary_host(cluster_lab))) == before + 1,
            "the service resumes on another node",
            timeout=90,
        )
    finally:
        cluster_lab.managers[0].docker("node", "update", "--availability", "active", first.name)


@pytest.mark.usefixtures("shop")
def test_a_removed_volume_takes_its_copies_along(cluster_lab: ClusterLab) -> None:
    cluster_lab.managers[0].shoal("down", "-v", "-p", "shop")
    until_shop_placements_are_removed(cluster_lab)
    for host in cluster_lab.workers:
        directory = Path(call_host_api(host, "/info")["DockerRootDir"]) / "volumes" / ".copies"
        assert "shop_data" not in volume_names(host)
        listing = f"ls {directory} 2>/dev/null || true"
        # The managers do not wait for a replica whose first sync is still running.
        cluster_lab.cluster.until(
            lambda host=host, listing=listing: not host.run("sh", "-c", listing), "the replicas are deleted"
        )


@pytest.mark.usefixtures("shop")
def test_replicated_volume_is_restored_in_place_on_its_primary(cluster_lab: ClusterLab) -> None:
    manager = cluster_lab.managers[0]
    primary = primary_host(cluster_lab)
    manager.shoal("volume", "target", "add", "in-place", "/var/lib/in-place")
    manager.shoal("volume", "backup", "shop_data", "--to", "in-place")
    manager.shoal("exec", "shop_db", "touch", "/data/later")
    manager.shoal("volume", "restore", "shop_data", "--from", "in-place", "--in-place")
    assert primary_host(cluster_lab) is primary
    assert manager.shoal("exec", "shop_db", "ls", "/data").split() == ["runs"]
    assert not volume_status(cluster_lab)["Losses"]
