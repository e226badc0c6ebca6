"""Tests passing service and stack names to commands that take containers in Docker, for stacks deployed by `shoal up`."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.daemon import Daemon
from tests.harness.wait import until

COMPOSE = """
name: shop
services:
  web:
    image: busybox
    command: sh -c 'echo begun >>/count; echo web here; exec sleep 100000'
    stop_signal: KILL
    depends_on: {db: {condition: service_started, restart: true}}
    deploy: {replicas: 2}
  db:
    image: busybox
    command: sh -c 'echo db here >&2; exec sleep 100000'
    stop_signal: KILL
"""


@pytest.fixture
def shop(shoald: Daemon, tmp_path: Path) -> Iterator[Path]:
    """Deploy the stack for each test, because restarts add to its logs and to /count."""
    file = tmp_path / "compose.yaml"
    file.write_text(COMPOSE)
    assert shoald.shoal("up", "--wait", "-f", str(file)).returncode == 0
    for container in shoald.call_api("/containers/json"):
        logs = f"/containers/{container['Id']}/logs?stdout=1&stderr=1"
        until(lambda logs=logs: "here" in shoald.curl(logs), "the container has logged its first line")
    yield file
    shoald.shoal("down", "-p", "shop")
    until(lambda: not shoald.call_api("/containers/json", all="1"), "the stack's containers are removed")


def shoal_output(shoald: Daemon, *args: str) -> str:
    result = shoald.shoal(*args)
    assert result.returncode == 0, result.stderr
    return result.stdout


def replica_counts(shoald: Daemon) -> dict[str, str]:
    lines = shoal_output(shoald, "stack", "services", "shop").splitlines()[1:]
    return {line.split()[1]: " ".join(line.split()[3:-1]) for line in lines}


def test_logs_of_a_stack(shoald: Daemon, shop: Path) -> None:
    result = shoald.shoal("logs", "shop")
    assert sorted(result.stdout.splitlines()) == ["web.1 | web here", "web.2 | web here"]
    assert result.stderr.split() == ["db.1", "|", "db", "here"]


def test_a_restart_keeps_the_containers(shoald: Daemon, shop: Path) -> None:
    before = shoal_output(shoald, "ps", "-q", "shop_web")
    assert shoal_output(shoald, "restart", "shop_web") == "shop_web\n"
    assert shoal_output(shoald, "ps", "-q", "shop_web") == before
    until(
        lambda: shoal_output(shoald, "exec", "shop_web", "cat", "/count") == "begun\nbegun\n",
        "the process has restarted",
    )
    shoal_output(shoald, "restart", "shop_db")
    until(
        lambda: shoal_output(shoald, "exec", "shop_web", "cat", "/count") == "begun\n" * 3,
        "the service restarts with its dependency",
    )


def test_a_stopped_service_stays_stopped_until_it_is_started_or_deployed(shoald: Daemon, shop: Path) -> None:
    assert shoal_output(shoald, "stop", "shop_web") == "shop_web\n"
    assert replica_counts(shoald) == {"shop_web": "0/0 (stopped)", "shop_db": "1/1"}
    assert "running" not in shoal_output(shoald, "ps", "-a", "--format", "{{.State}}", "shop_web")
    plan = shoald.shoal("plan", "-f", str(shop))
    assert "stopped → running" in plan.stdout
    shoal_output(shoald, "start", "shop_web")
    assert replica_counts(shoald)["shop_web"] == "2/2"
    shoal_output(shoald, "stop", "shop")
    assert [*replica_counts(shoald).values()] == ["0/0 (stopped)"] * 2
    shoal_output(shoald, "up", "--wait", "-f", str(shop))
    assert replica_counts(shoald) == {"shop_web": "2/2", "shop_db": "1/1"}


def test_single_task_can_be_stopped_and_started(shoald: Daemon, shop: Path) -> None:
    result = shoald.shoal("stop", "shop_db.1")
    assert (result.returncode, result.stdout) == (0, "shop_db.1\n")
    assert "may replace this task" not in result.stderr
    until(lambda: replica_counts(shoald)["shop_db"] == "0/0 (stopped)", "the container is held")
    assert shoald.call_api("/containers/prune", "POST")["ContainersDeleted"] is None
    shoal_output(shoald, "start", "shop_db.1")
    until(lambda: replica_counts(shoald)["shop_db"] == "1/1", "the manager knows that the new task runs")
