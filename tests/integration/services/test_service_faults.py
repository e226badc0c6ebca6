"""Tests services under failures: manager and daemon crashes, drained nodes, and tasks that hang or crash."""

import os
import random
import signal
import time
from pathlib import Path

import pytest

from tests.harness.services import Services
from tests.harness.wait import until

SEED = 20240501


def test_killed_manager_restarts_without_disturbing_running_tasks(services: Services) -> None:
    services.create("web", "--replicas", "3")
    before = services.until_running("web", 3)
    manager_pid = services.daemon.manager_pid()
    assert manager_pid
    os.kill(manager_pid, signal.SIGKILL)
    os.kill(before[0]["Status"]["ContainerStatus"]["PID"], signal.SIGKILL)
    until(lambda: services.daemon.docker_result("service", "ls").returncode == 0, "a manager responds again")
    after = services.until_running("web", 3, lambda task: task["ID"] != before[0]["ID"])
    assert services.daemon.manager_pid() not in (None, manager_pid)
    assert {task["ID"] for task in before[1:]} <= {task["ID"] for task in after}


@pytest.mark.slow
def test_daemon_killed_while_scaling_converges_without_leaks(services: Services) -> None:
    rng = random.Random(SEED)
    services.create("web", "--replicas", "1")
    for _ in range(8):
        replicas = rng.randrange(0, 8)
        services.daemon.docker("service", "scale", "--detach", f"web={replicas}")
        time.sleep(rng.uniform(0, 0.6))  # the test varies the time of the kill
        services.daemon.kill()
        services.daemon.start()
        services.until_running("web", replicas)
    until(lambda: len(services.containers("web")) == replicas, "as many containers as replicas")


def test_service_removal_completes_after_daemon_crash(services: Services) -> None:
    services.create("web", "--replicas", "3")
    services.until_running("web", 3)
    services.daemon.docker("service", "rm", "web")
    services.daemon.kill()
    services.daemon.start()
    until(lambda: not services.containers("web", all=True), "the containers are removed")


def test_drained_node_stops_tasks_and_runs_them_when_reactivated(services: Services) -> None:
    node = services.api.nodes()[0]["ID"]
    services.create("web", "--replicas", "2")
    services.until_running("web", 2)
    services.daemon.docker("node", "update", "--availability", "drain", node)
    until(lambda: not services.containers("web"), "no task runs on the drained node")
    services.daemon.docker("node", "update", "--availability", "active", node)
    services.until_running("web", 2)


def test_task_ignoring_stop_signal_is_killed_after_grace_period(services: Services) -> None:
    command = ("sh", "-c", "trap '' TERM; while true; do sleep 1; done")
    services.create("web", "--stop-signal", "TERM", "--stop-grace-period", "1s", command=command)
    [task] = services.until_running("web", 1)
    services.daemon.docker("service", "scale", "--detach", "web=0")
    until(
        lambda: not Path(f"/proc/{task['Status']['ContainerStatus']['PID']}").exists(),
        "the task's process has exited",
        timeout=15,
    )


def test_crash_loop_runs_one_attempt_at_a_time(services: Services) -> None:
    services.create("bad", "--restart-delay", "400ms", command=("false",))
    until(lambda: len(services.tasks("bad")) >= 3, "three attempts")
    exit_times = sorted(
        task["Status"]["Timestamp"] for task in services.tasks("bad") if task["Status"]["State"] == "failed"
    )
    creation_times = sorted(task["CreatedAt"] for task in services.tasks("bad"))
    assert len(creation_times) - len(exit_times) <= 1


def test_missing_command_fails_task_with_clear_error(services: Services) -> None:
    services.create("bad", "--restart-condition", "none", command=("/no/such/program",))
    task = until(
        lambda: next((t for t in services.tasks("bad") if t["Status"]["State"] == "failed"), None),
        "the task has failed",
    )
    assert "starting container failed" in task["Status"]["Err"]
    assert "/no/such/program" in task["Status"]["Err"]


def test_task_over_memory_limit_reports_out_of_memory(services: Services) -> None:
    command = ("sh", "-c", "tail /dev/zero")
    services.create("fat", "--limit-memory", "16m", "--restart-condition", "none", command=command)
    task = until(
        lambda: next((t for t in services.tasks("fat") if t["Status"]["State"] == "failed"), None),
        "the task has failed",
    )
    assert task["Status"]["Err"] == (
        "task: non-zero exit (137): out of memory (the limit is 16MiB: raise the service's memory limit)"
    )


def test_forced_update_replaces_every_task(services: Services) -> None:
    services.create("web", "--replicas", "2", "--update-parallelism", "0", "--update-monitor", "100ms")
    before = services.until_running("web", 2)
    services.update("web", "--force")
    old = {task["ID"] for task in before}
    services.until_running("web", 2, lambda task: task["ID"] not in old)


def test_update_with_stale_version_is_rejected(services: Services) -> None:
    services.create("web")
    services.until_running("web", 1)
    service = services.inspect("web")
    services.update("web", "--label-add", "a=b")
    path = f"/v1.44/services/{service['ID']}/update?version={service['Version']['Index']}"
    response = services.daemon.curl(path, "-X", "POST", "-H", "Content-Type: application/json", "-d", '{"Name": "web"}')
    assert "update out of sequence" in response


def test_a_named_volume_outlives_its_tasks(services: Services) -> None:
    services.create("db", "--mount", "type=volume,source=data,target=/data")
    [first] = services.until_running("db", 1)
    services.exec(first, "sh", "-c", "echo kept >/data/file")
    services.update("db", "--force")
    [second] = services.until_running("db", 1, lambda task: task["ID"] != first["ID"])
    assert services.exec(second, "cat", "/data/file") == "kept\n"
    services.remove("db")
    services.daemon.docker("volume", "rm", "data")


def test_log_follow_continues_with_replacement_task(services: Services) -> None:
    services.create("talk", command=("sh", "-c", "echo hello; exec sleep 100000"))
    [first] = services.until_running("talk", 1)
    with services.client("service", "logs", "--follow", "--raw", "talk") as read_output:
        until(lambda: read_output() == "hello\n", "the first task's line")
        os.kill(first["Status"]["ContainerStatus"]["PID"], signal.SIGKILL)
        until(lambda: read_output() == "hello\nhello\n", "the replacement task's line")
