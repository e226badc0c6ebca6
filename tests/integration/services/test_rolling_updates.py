"""Tests that rolling updates of a published service drop no requests under load from three hosts.

See tests/harness/rolling.py for longer runs.
"""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.lab import ClusterLab, tasks_on
from tests.harness.lab import lab as make
from tests.harness.load import load
from tests.harness.rolling import PORT, run_rolling_updates, web_service

# One replica without a health check. It starts slowly, takes a second per response, and exits immediately on SIGTERM.
DEFAULT_COMPOSE_FILE = """
services:
  web:
    image: busybox
    init: true
    command:
      - sh
      - -c
      - |
        mkdir -p /www/cgi-bin; cd /www
        printf '#!/bin/sh\\nsleep 1; echo Content-Length: 3; echo; echo ok' >cgi-bin/slow; chmod +x cgi-bin/slow
        sleep 1; exec httpd -f -p 8000
    expose: [8000]
    x-shoal: {web: "http://shop.example.com"}
"""
SLOW_REQUEST = "POST /cgi-bin/slow HTTP/1.0\r\nHost: shop.example.com\r\nContent-Length: 0"  # is never retried


@pytest.fixture(scope="module")
def lab() -> Iterator[ClusterLab]:
    with make(managers=1, workers=2) as cluster_lab:
        yield cluster_lab


def test_task_drain_waits_for_nodes_with_delayed_updates(lab: ClusterLab) -> None:
    """Cluster updates reach one node 300 ms after the tasks' node, which is long enough for a stopped task to exit."""
    flags = ("--constraint", "node.hostname==worker1")  # keeps the tasks off the delayed node
    offsets = {host: host.log.stat().st_size for host in lab.hosts}  # losing a host logs the same warning
    lab.delay("manager1", "worker2", 300)
    try:
        responses = run_rolling_updates(lab, "stop-first", 500, *flags, updates=1, replicas=3)
    finally:
        lab.heal()
    failed = {text: count for text, count in responses.items() if not text.startswith("ok")}
    timed_out_hosts = [
        host.name
        for host, offset in offsets.items()
        if b"timed out waiting for nodes to apply endpoint changes" in host.log.read_bytes()[offset:]
    ]
    assert (failed, timed_out_hosts) == ({}, [])


def test_lost_host_fails_requests_only_until_marked_down(lab: ClusterLab) -> None:
    """The manager marks a host down after 5 seconds without a heartbeat, and the surviving hosts stop routing to it shortly afterward."""
    survivors, lost = lab.hosts[:2], lab.host("worker2")
    with web_service(lab, 3, "--replicas-max-per-node", "2", "--constraint", "node.role==worker"):
        with load(lab, PORT, timeout=3, hosts=[host.ip for host in survivors]) as traffic:
            traffic.until(200)
            killed_at = time.time()
            lost.kill()
            lab.cluster.until(
                lambda: [n.status for n in lab.cluster.nodes() if n.host == "worker2"] == ["Down"],
                "the node is marked down",
            )
            marked_down_at = time.time()
            traffic.until(traffic.count + 400)
        lost.start()
        lab.cluster.until_ready()
    assert marked_down_at - killed_at < 15
    unexpected_failures = [moment for moment in traffic.failed_at if not killed_at - 3 <= moment <= marked_down_at + 1]
    assert unexpected_failures == [], (killed_at, marked_down_at, traffic.failures)
    assert sum(count for text, count in traffic.responses.items() if text.startswith("ok")) >= 400


def test_service_restart_drops_no_requests(lab: ClusterLab) -> None:
    with web_service(lab, 3), load(lab, PORT) as traffic:
        lab.managers[0].shoal("restart", "web")
        traffic.until(traffic.count + 100)
    assert traffic.failures == {}


def test_default_compose_service_drops_no_requests_in_drain_and_restart(lab: ClusterLab, tmp_path: Path) -> None:
    manager = lab.managers[0]
    (tmp_path / "compose.yaml").write_text(DEFAULT_COMPOSE_FILE)
    manager.shoal("up", "-f", str(tmp_path / "compose.yaml"), "-p", "shop", "--wait")
    (task,) = lab.cluster.running("shop_web")
    try:
        for host in lab.hosts:
            lab.outside(
                "curl",
                "-sf",
                "--retry",
                "30",
                "--retry-all-errors",
                "--retry-delay",
                "1",
                "-H",
                "Host: shop.example.com",
                f"{host.ip}/cgi-bin/slow",
            )
        with load(lab, 80, timeout=60, request=SLOW_REQUEST) as traffic:
            manager.shoal("node", "update", "--availability", "drain", task.host)
            lab.cluster.until(lambda: not tasks_on(lab.host(task.host)), "the drained node runs no task")
            manager.shoal("restart", "shop_web")
            traffic.until(traffic.count + 6)
    finally:
        manager.shoal("node", "update", "--availability", "active", task.host)
        manager.shoal("down", "-p", "shop")
    assert traffic.responses.keys() == {"ok ok"}


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_rolling_update_drops_no_requests(lab: ClusterLab, order: str) -> None:
    responses = run_rolling_updates(lab, order, 1500, updates=1, replicas=3)
    assert {text: count for text, count in responses.items() if not text.startswith("ok")} == {}
    assert {"ok 1", "ok 2"} <= responses.keys()
    assert sum(responses.values()) >= 1500
