"""Tests that rolling updates of a published service drop no requests under load from three hosts.

See tests/harness/rolling.py for longer runs.
"""

import time
from collections.abc import Iterator

import pytest

from tests.harness.lab import ClusterLab
from tests.harness.lab import lab as make
from tests.harness.load import load
from tests.harness.rolling import PORT, run_rolling_updates, web_service


@pytest.fixture(scope="module")
def lab() -> Iterator[ClusterLab]:
    with make(managers=1, workers=2) as made:
        yield made


def test_task_drain_waits_for_nodes_with_delayed_updates(lab: ClusterLab) -> None:
    """Cluster updates reach one node 300 ms after the tasks' node, which is long enough for a stopped task to exit."""
    flags = ("--constraint", "node.hostname==worker1")  # keeps the tasks off the delayed node
    offsets = {host: host.log.stat().st_size for host in lab.hosts}  # losing a host logs the same warning
    lab.delay("manager1", "worker2", 300)
    try:
        answers = run_rolling_updates(lab, "stop-first", 500, *flags, updates=1, replicas=3)
    finally:
        lab.heal()
    failed = {text: count for text, count in answers.items() if not text.startswith("ok")}
    late = [
        host.name
        for host, at in offsets.items()
        if b"timed out waiting for nodes to apply endpoint changes" in host.log.read_bytes()[at:]
    ]
    assert (failed, late) == ({}, [])


def test_lost_host_fails_requests_only_until_marked_down(lab: ClusterLab) -> None:
    """The manager marks a host down after 5 seconds without a heartbeat, and the surviving hosts stop routing to it shortly afterward."""
    survivors, lost = lab.hosts[:2], lab.host("worker2")
    with web_service(lab, 3, "--replicas-max-per-node", "2", "--constraint", "node.role==worker"):
        with load(lab, PORT, patience=3, hosts=[host.ip for host in survivors]) as running:
            running.until(200)
            killed = time.time()
            lost.kill()
            lab.cluster.until(
                lambda: [n.status for n in lab.cluster.nodes() if n.host == "worker2"] == ["Down"],
                "the node is marked down",
            )
            known = time.time()
            running.until(running.count + 400)
        lost.start()
        lab.cluster.until_ready()
    assert known - killed < 15
    outside = [moment for moment in running.failed_at if not killed - 3 <= moment <= known + 1]
    assert outside == [], (killed, known, running.failures)
    assert sum(count for text, count in running.answers.items() if text.startswith("ok")) >= 400


def test_service_restart_drops_no_requests(lab: ClusterLab) -> None:
    with web_service(lab, 3), load(lab, PORT) as running:
        lab.managers[0].shoal("restart", "web")
        running.until(running.count + 100)
    assert running.failures == {}


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_rolling_update_drops_no_requests(lab: ClusterLab, order: str) -> None:
    answers = run_rolling_updates(lab, order, 1500, updates=1, replicas=3)
    assert {text: count for text, count in answers.items() if not text.startswith("ok")} == {}
    assert {"ok 1", "ok 2"} <= answers.keys()
    assert sum(answers.values()) >= 1500
