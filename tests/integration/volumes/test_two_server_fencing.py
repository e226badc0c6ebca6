"""Tests a database on the worker of two servers, whose replica is on the only manager, with real daemons."""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from examples.lab.host import Host
from tests.harness.filesystems import require_filesystem
from tests.harness.lab import ClusterLab, call_host_api, lab
from tests.harness.write_log import has_replica, written_lines
from worker.storage.fencing.lease import seconds_since_boot

pytestmark = pytest.mark.long

FAILOVER_AFTER = 30  # seconds
OUTAGE = FAILOVER_AFTER + 5  # seconds
MAX_PAUSE = 3  # seconds between two writes; fencing would pause the task for most of the outage
COMPOSE_FILE = f"""
services:
  db:
    image: busybox
    init: true
    command: sh -c 'while :; do echo "$$(cat /proc/uptime) $$TASK_ID" >>/data/log; sleep 0.1; done'
    environment: ["TASK_ID={{{{.Task.ID}}}}"]
    volumes: ["data:/data"]
    stop_grace_period: 2s
volumes:
  data:
    x-shoal: {{copies: 1, failover_after: {FAILOVER_AFTER}s}}
"""


@contextmanager
def two_servers(directory: Path, **blueprint: Any) -> Iterator[ClusterLab]:
    with lab(managers=1, workers=1, boot_ids=True, **blueprint) as servers:
        manager = servers.managers[0]
        file = directory / "compose.yaml"
        file.write_text(COMPOSE_FILE)
        manager.docker("node", "update", "--availability", "pause", manager.name)
        manager.shoal("up", "--wait", "-f", str(file), "-p", "shop")
        manager.docker("node", "update", "--availability", "active", manager.name)
        servers.cluster.until(lambda: has_replica(servers), "a replica exists")
        yield servers


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[ClusterLab]:
    with two_servers(tmp_path) as running:
        yield running


def wait_for_write(servers: ClusterLab, host: Host, after: float, timeout: float) -> None:
    def has_written() -> bool:
        return any(written_at > after for written_at, _ in written_lines(host))

    servers.cluster.until(has_written, f"the task on {host.name} writes", timeout=timeout)


def wait_through_outage(servers: ClusterLab) -> None:
    wait_for_write(servers, servers.workers[0], seconds_since_boot() + OUTAGE, timeout=OUTAGE + 15)


def assert_never_interrupted(servers: ClusterLab) -> None:
    worker = servers.workers[0]
    servers.cluster.until_running("shop_db", 1)
    wait_for_write(servers, worker, seconds_since_boot(), timeout=15)
    lines = written_lines(worker)
    assert len({task for _, task in lines}) == 1, "the task was replaced"
    assert max(later[0] - earlier[0] for earlier, later in pairwise(lines)) < MAX_PAUSE, "the task was paused"


def count_sessions(host: Host) -> int:
    return host.log.read_text().count("session established")


def test_rebooting_both_servers_in_turn_interrupts_the_database_only_for_its_move(servers: ClusterLab) -> None:
    manager = servers.managers[0]
    worker = servers.workers[0]
    sessions = count_sessions(worker)
    manager.shut_down()
    wait_through_outage(servers)
    manager.start()
    servers.cluster.until(lambda: count_sessions(worker) > sessions, "the worker has reconnected")
    assert_never_interrupted(servers)

    before_shutdown = written_lines(worker)
    worker.shut_down()
    wait_for_write(servers, manager, seconds_since_boot(), timeout=FAILOVER_AFTER / 2)
    assert written_lines(manager)[: len(before_shutdown)] == before_shutdown
    worker.start()
    servers.cluster.until_ready()
    [volume] = call_host_api(manager, "/shoal/v1/cluster/volumes")
    assert not volume["Losses"]


def test_failover_is_on_time_if_the_worker_dies_just_after_the_manager_returns(servers: ClusterLab) -> None:
    manager = servers.managers[0]
    worker = servers.workers[0]
    sessions = count_sessions(worker)
    manager.shut_down()
    assert "promised not to take over" in manager.log.read_text()
    manager.start()
    servers.cluster.until(lambda: count_sessions(worker) > sessions, "the worker has reconnected")
    worker.kill()
    wait_for_write(servers, manager, seconds_since_boot(), timeout=FAILOVER_AFTER + 20)


def test_database_keeps_running_while_the_managers_disk_is_full(servers: ClusterLab) -> None:
    manager = servers.managers[0]
    manager.fill()
    manager.freeze("manager")  # it would renew the lease until its log's reserve is used up
    wait_through_outage(servers)
    manager.unfill()
    manager.thaw()
    assert_never_interrupted(servers)


def test_database_keeps_running_while_the_managers_disk_is_stalled(tmp_path: Path) -> None:
    require_filesystem("ext4")
    with two_servers(tmp_path, disks=str(tmp_path / "disks")) as servers:
        disk = str(servers.folder.disk(servers.managers[0].name))
        try:
            servers.rack.run("fsfreeze", "--freeze", disk)
            servers.managers[0].freeze("manager")  # as its next commit would
            wait_through_outage(servers)
        finally:  # processes that wait for a frozen disk cannot be killed
            servers.rack.run("fsfreeze", "--unfreeze", disk)
        servers.managers[0].thaw()
        assert_never_interrupted(servers)
