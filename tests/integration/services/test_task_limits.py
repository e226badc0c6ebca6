"""Tests the OOM scores and process limits that tasks start with, and the report of a killed worker process."""

import os
from pathlib import Path

import pytest

from tests.harness.daemon import Daemon
from tests.harness.services import Services
from tests.harness.wait import until

pytestmark = pytest.mark.cgroup_v2

READ_SCORE = "cat /proc/1/oom_score_adj"
READ_PROCESS_LIMIT = "cat /sys/fs/cgroup/pids.max 2>/dev/null || cat /sys/fs/cgroup/pids/pids.max"
COMPOSE_FILE = """
x-service: &service {image: busybox, pull_policy: never, command: [sleep, 1d], stop_signal: SIGKILL}
services:
  plain: *service
  reserved: {<<: *service, mem_reservation: 1g, pids_limit: -1}
  written: {<<: *service, mem_reservation: 1g, oom_score_adj: 900, pids_limit: 77}
  db: {<<: *service, image: "localhost:5000/redis", command: [sh, -c, "sleep 1d; redis-server"]}
  tool: {<<: *service, image: "localhost:5000/redis"}
"""


def test_scores_and_process_limits_follow_the_compose_file(shoald: Daemon, services: Services, tmp_path: Path) -> None:
    file = tmp_path / "compose.yaml"
    file.write_text(COMPOSE_FILE)
    shoald.docker("tag", "busybox", "localhost:5000/redis")

    def read(service: str, script: str) -> str:
        container = shoald.docker("ps", "-q", "--filter", f"name=shop_{service}").strip()
        return shoald.docker("exec", container, "sh", "-c", script).strip()

    try:
        result = shoald.shoal("up", "--wait", "-f", str(file), "-p", "shop")
        assert result.returncode == 0, result.stderr
        scores = {name: int(read(name, READ_SCORE)) for name in ("plain", "reserved", "written", "db", "tool")}
        limits = {name: read(name, READ_PROCESS_LIMIT) for name in ("plain", "reserved", "written")}
    finally:
        shoald.shoal("down", "-p", "shop")
    standalone = shoald.docker("run", "--rm", "busybox", "sh", "-c", f"{READ_SCORE}; {READ_PROCESS_LIMIT}").split()

    assert scores["reserved"] < scores["plain"]
    assert scores["db"] < scores["plain"] == scores["tool"]
    assert scores["written"] == 900
    assert 500 < int(limits["plain"]) < int(Path("/proc/sys/kernel/pid_max").read_text())
    assert (limits["reserved"], limits["written"]) == ("max", "77")
    assert standalone == [str(scores["plain"]), "max"]


def test_execs_and_health_checks_have_the_score_of_their_container(shoald: Daemon, services: Services) -> None:
    read_own_score = "cat /proc/self/oom_score_adj"
    options = ("--oom-score-adj", "777", "--health-cmd", read_own_score, "--health-interval", "1s")
    container = shoald.docker("run", "-d", *options, "busybox", "sleep", "1d").strip()

    def read_probes() -> list[str]:
        return shoald.docker("inspect", "-f", "{{range .State.Health.Log}}{{.Output}}{{end}}", container).split()

    try:
        for flags in ((), ("-i",), ("-t",)):
            assert shoald.docker("exec", *flags, container, *read_own_score.split()).strip() == "777"
        assert until(read_probes, "a probe has run", every=0.3)[0] == "777"
    finally:
        shoald.docker("rm", "-f", container)


def test_workers_that_outgrow_their_reservation_lose_its_protection(shoald: Daemon, services: Services) -> None:
    reserved = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // 900  # one point of the score
    worker = f"dd if=/dev/zero bs={reserved // 2} count=1 | sleep 1d"  # dd keeps its buffer while the pipe is full
    script = f"until [ -e /go ]; do sleep 0.2; done; for n in 1 2 3 4; do {worker} & done; wait"
    services.create("pool", "--reserve-memory", str(reserved), command=("sh", "-c", script))
    container = until(lambda: shoald.docker("ps", "-q", "--filter", "name=pool").strip(), "the task runs", every=0.3)

    def read_score() -> int:
        return int(shoald.docker("exec", container, *READ_SCORE.split()))

    protected = read_score()
    shoald.docker("exec", container, "touch", "/go")
    until(lambda: read_score() > protected, "the score has risen", every=1)


def test_each_killed_worker_is_reported_while_its_task_runs(shoald: Daemon, services: Services) -> None:
    services.create("web", "--limit-memory", "16m", command=("sh", "-c", "tail /dev/zero; tail /dev/zero; sleep 1d"))

    def is_reported() -> bool:
        return any("2 processes were killed" in task["Status"].get("Err", "") for task in services.tasks("web"))

    until(is_reported, "both kills are reported", every=0.3)
    [task] = services.tasks("web")
    assert task["Status"]["State"] == "running"
    assert task["Status"]["Err"].endswith("the limit is 16MiB")
    assert "web had 2 processes killed for memory" in shoald.shoal("status").stdout


def test_task_at_its_process_limit_is_named(shoald: Daemon, services: Services) -> None:
    services.create("leak", "--limit-pids", "10", command=("sh", "-c", "(while :; do sleep 1d & done); exec sleep 1d"))
    notice = "service leak could not start a process or thread: a task has reached its limit of 10"
    until(lambda: notice in " ".join(shoald.shoal("status").stdout.split()), "status names the service", every=1)
