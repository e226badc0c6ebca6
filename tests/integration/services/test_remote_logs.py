"""Tests reading a large service log from another node, through a manager that is not the leader."""

import subprocess
from collections.abc import Iterator

import pytest

from examples.lab.hosts import Host
from tests.harness.lab import ClusterLab
from tests.harness.lab import lab as make

pytestmark = pytest.mark.long

LINE_COUNT = 100_000
PADDING = "x" * 200  # the log must exceed all buffers on its way
SCRIPT = f"seq {LINE_COUNT} | sed 's/$/ {PADDING}/'; exec sleep 100000"
EXPECTED_LINES = [f"{number} {PADDING}" for number in range(1, LINE_COUNT + 1)]


@pytest.fixture
def lab() -> Iterator[ClusterLab]:
    with make(2, 1) as lab:
        for host in lab.hosts:  # by default, newer kernels buffer up to 32 MB for a connection
            host.run("sysctl", "-w", "net.ipv4.tcp_rmem=4096 131072 1048576")
        lab.cluster.ask("swarm", "update", "--dispatcher-heartbeat", "120s", timeout=60)  # tolerates a busy machine
        options = ("--detach", "--constraint", "node.role==worker", "--log-opt", "max-size=100m")
        lab.cluster.ask("service", "create", *options, "--name", "web", "busybox", "sh", "-c", SCRIPT)
        lab.cluster.until_running("web", 1)
        last_line = ("service", "logs", "--raw", "--tail", "1", "web")
        lab.cluster.until(lambda: lab.cluster.ask(*last_line).strip() == EXPECTED_LINES[-1], "the log is complete")
        yield lab


def find_follower(lab: ClusterLab) -> Host:
    return next(host for host in lab.hosts[:2] if host is not lab.cluster.leader())


def test_stalled_reader_blocks_no_other_and_learns_of_a_killed_worker(lab: ClusterLab) -> None:
    follower = find_follower(lab)
    command = ["docker", "-H", follower.url, "service", "logs", "--raw", "web"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, encoding="utf-8") as stalled:
        assert stalled.stdout is not None
        first_line = stalled.stdout.readline().rstrip()

        output = follower.shoal("service", "logs", "web")
        assert [line.partition("| ")[2] for line in output.splitlines()] == EXPECTED_LINES

        lab.host("worker1").kill_daemon()
        *lines, error = first_line, *stalled.stdout.read().splitlines()

    assert len(lines) < LINE_COUNT  # the manager has not buffered the rest
    assert lines == EXPECTED_LINES[: len(lines)]
    assert error.startswith("error from daemon in stream: lost connection")
