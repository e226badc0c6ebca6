"""Tests the service lifecycle on a single node with the Docker CLI."""

import json
import os
import signal
import subprocess
from pathlib import Path

import pytest

from tests.harness.docker_version import requires_docker_23
from tests.harness.services import WEB, Services
from tests.harness.wait import until


@requires_docker_23
def test_create_scale_and_remove(services: Services) -> None:
    services.create("web", "--replicas", "2", "--label", "tier=front", "--container-label", "a=b", "--env", "X=1")
    tasks = services.until_running("web", 2)
    assert sorted(task["Slot"] for task in tasks) == [1, 2]
    [row] = [json.loads(line) for line in services.daemon.docker("service", "ls", "--format", "json").splitlines()]
    assert (row["Name"], row["Replicas"], row["Mode"]) == ("web", "2/2", "replicated")
    container = services.api.inspect_container(tasks[0]["Status"]["ContainerStatus"]["ContainerID"])
    assert container["Name"] == f"/web.{tasks[0]['Slot']}.{tasks[0]['ID']}"
    assert container["Config"]["Labels"]["a"] == "b"
    assert container["Config"]["Labels"]["com.docker.swarm.task.id"] == tasks[0]["ID"]
    assert "X=1" in container["Config"]["Env"]
    services.daemon.docker("service", "scale", "--detach", "web=5")
    services.until_running("web", 5)
    services.daemon.docker("service", "scale", "--detach", "web=1")
    services.until_running("web", 1)
    until(lambda: len(services.containers("web")) == 1, "one container remains")
    services.daemon.docker("service", "rm", "web")
    until(lambda: not services.containers("web", all=True), "all containers are removed")
    assert services.api.services() == []


def test_the_client_waits_for_convergence(services: Services) -> None:
    create = ("service", "create", "--name", "web", "--no-resolve-image", "--replicas", "2", "--stop-signal", "KILL")
    result = services.daemon.docker_result(*create, "busybox:latest", "sleep", "1000")
    assert result.returncode == 0, result.stderr
    assert "converged" in result.stdout
    services.daemon.docker("service", "update", "--detach", "--stop-grace-period", "1s", "web")


def test_ps_shows_history_with_errors(services: Services) -> None:
    services.create("bad", "--restart-max-attempts", "1", "--restart-condition", "any", command=("sh", "-c", "exit 3"))
    until(lambda: len(services.tasks("bad")) == 2, "the task was retried")
    until(lambda: all(t["Status"]["State"] == "failed" for t in services.tasks("bad")), "both attempts failed")
    output = services.daemon.docker("service", "ps", "--no-trunc", "bad")
    assert output.count('"task: non-zero exit (3)"') == 2
    assert services.tasks("bad")[0]["Status"]["ContainerStatus"]["ExitCode"] == 3


def test_task_error_includes_last_output(services: Services) -> None:
    services.create("bad", "--restart-condition", "none", command=("sh", "-c", "echo no such table >&2; exit 3"))
    until(lambda: [t["Status"]["State"] for t in services.tasks("bad")] == ["failed"], "the task has failed")
    assert services.tasks("bad")[0]["Status"]["Err"] == "task: non-zero exit (3): no such table"


def test_a_missing_image_is_rejected_with_its_name(services: Services) -> None:
    args = ("service", "create", "--detach", "--no-resolve-image", "--name", "ghost", "localhost:9/nosuchimage:1")
    services.daemon.docker(*args)
    task = until(
        lambda: next((t for t in services.tasks("ghost") if t["Status"]["State"] == "rejected"), None), "rejected"
    )
    assert "No such image: localhost:9/nosuchimage:1" in task["Status"]["Err"]


def test_a_killed_container_is_replaced(services: Services) -> None:
    services.create("web", "--replicas", "2")
    first = services.until_running("web", 2)
    victim = services.api.inspect_container(first[0]["Status"]["ContainerStatus"]["ContainerID"])
    os.kill(victim["State"]["Pid"], signal.SIGKILL)
    until(
        lambda: first[0]["ID"] not in [t["ID"] for t in services.running("web")],
        "the killed task is no longer listed as running",
    )
    second = services.until_running("web", 2)
    assert first[1]["ID"] in [task["ID"] for task in second]
    [failed] = [task for task in services.tasks("web") if task["ID"] == first[0]["ID"]]
    assert (failed["Status"]["State"], failed["Status"]["Err"]) == ("failed", "task: non-zero exit (137)")


def test_a_removed_container_is_replaced(services: Services) -> None:
    services.create("web")
    [first] = services.until_running("web", 1)
    services.daemon.docker("rm", "-f", first["Status"]["ContainerStatus"]["ContainerID"])
    [second] = services.until_running("web", 1, lambda task: task["ID"] != first["ID"])
    assert second["Slot"] == first["Slot"]


def test_completed_task_is_not_restarted_with_condition_none(services: Services) -> None:
    services.create("once", "--restart-condition", "none", command=("true",))
    until(lambda: [t["Status"]["State"] for t in services.tasks("once")] == ["complete"], "the task completed")


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_a_rolling_update_replaces_all_tasks(services: Services, order: str) -> None:
    services.create("web", "--replicas", "4", "--env", "V=1", "--update-parallelism", "2", "--update-order", order,
                    "--update-monitor", "100ms")  # fmt: skip
    services.until_running("web", 4)
    services.update("web", "--env-rm", "V", "--env-add", "V=2")
    services.until_update("web", "completed")
    tasks = services.until_running("web", 4, lambda task: services.environment(task) == ["V=2"])
    assert sorted(task["Slot"] for task in tasks) == [1, 2, 3, 4]


def test_rollback_returns_to_the_previous_spec(services: Services) -> None:
    services.create(
        "web", "--replicas", "2", "--env", "V=1", "--update-monitor", "100ms", "--rollback-monitor", "100ms"
    )
    services.until_running("web", 2)
    services.update("web", "--env-rm", "V", "--env-add", "V=2")
    services.until_update("web", "completed")
    services.daemon.docker("service", "rollback", "--detach", "web")
    services.until_update("web", "rollback_completed")
    services.until_running("web", 2, lambda task: services.environment(task) == ["V=1"])


def test_a_failing_update_pauses(services: Services) -> None:
    services.create("web", "--replicas", "3", "--update-monitor", "2s", "--update-failure-action", "pause")
    old = {task["ID"] for task in services.until_running("web", 3)}
    services.update("web", "--args", "false")
    services.until_update("web", "paused")
    remaining = {task["ID"] for task in services.running("web")}  # may include the crash-looping new task
    assert 0 < len(remaining & old) < 3


def test_a_failing_update_rolls_back(services: Services) -> None:
    services.create("web", "--replicas", "2", "--update-monitor", "2s", "--update-failure-action", "rollback",
                    "--rollback-monitor", "100ms")  # fmt: skip
    services.until_running("web", 2)
    services.update("web", "--args", "false")
    services.until_update("web", "rollback_completed")
    tasks = services.until_running("web", 2)
    assert tasks[0]["Spec"]["ContainerSpec"]["Args"] == ["sleep", "100000"]


def test_an_update_waits_for_health(services: Services) -> None:
    health = ("--health-interval", "200ms", "--health-retries", "2", "--health-start-period", "0s")
    services.create("web", "--health-cmd", "test -e /tmp/ok", *health, "--update-order", "start-first",
                    "--update-monitor", "100ms", command=("sh", "-c", "touch /tmp/ok; exec sleep 100000"))  # fmt: skip
    [old] = services.until_running("web", 1)
    services.update("web", "--health-cmd", "test -e /tmp/never", "--update-failure-action", "pause")
    services.until_update("web", "paused")
    assert [task["ID"] for task in services.running("web")] == [old["ID"]]
    failed = [task for task in services.tasks("web") if task["Status"]["State"] == "failed"]
    assert any("unhealthy" in task["Status"]["Err"] for task in failed)


def test_a_task_that_becomes_unhealthy_is_replaced(services: Services) -> None:
    check = "test ! -e /tmp/sick || { echo no database; exit 1; }"
    services.create("web", "--health-cmd", check, "--health-interval", "100ms", "--health-retries", "1")
    [first] = services.until_running("web", 1)
    services.exec(first, "touch", "/tmp/sick")
    services.until_running("web", 1, lambda task: task["ID"] != first["ID"])
    [err] = [task["Status"]["Err"] for task in services.tasks("web") if task["ID"] == first["ID"]]
    assert err.endswith("unhealthy container: no database")


def test_global_mode_runs_once_on_the_node(services: Services) -> None:
    services.create("agent", "--mode", "global")
    [task] = services.until_running("agent", 1)
    assert "Slot" not in task
    container = services.api.inspect_container(task["Status"]["ContainerStatus"]["ContainerID"])
    assert container["Name"] == f"/agent.{task['NodeID']}.{task['ID']}"


def test_a_replicated_job_runs_to_completion(services: Services) -> None:
    services.create("job", "--mode", "replicated-job", "--replicas", "3", "--max-concurrent", "2",
                    "--restart-condition", "on-failure", command=("true",))  # fmt: skip

    def is_complete() -> bool:
        return [task["Status"]["State"] for task in services.tasks("job")].count("complete") == 3

    until(is_complete, "three tasks completed")


def test_unmet_constraint_keeps_task_pending_with_reason(services: Services) -> None:
    services.create("picky", "--constraint", "node.labels.disk==ssd")
    task = until(
        lambda: next((t for t in services.tasks("picky") if t["Status"].get("Err")), None), "the task has an error"
    )
    assert task["Status"]["State"] == "pending"
    assert "no suitable node" in task["Status"]["Err"]
    node = services.api.nodes()[0]["ID"]
    services.daemon.docker("node", "update", "--label-add", "disk=ssd", node)
    services.until_running("picky", 1)
    services.daemon.docker("node", "update", "--label-rm", "disk", node)


def test_reservation_above_node_capacity_is_not_scheduled(services: Services) -> None:
    services.create("huge", "--reserve-memory", "4096g")
    task = until(
        lambda: next((t for t in services.tasks("huge") if t["Status"].get("Err")), None), "the task has an error"
    )
    assert "insufficient memory" in task["Status"]["Err"]


def test_templates_limits_and_hosts_reach_the_container(services: Services) -> None:
    services.create("full", "--hostname", "{{.Service.Name}}-{{.Task.Slot}}", "--env", "WHERE={{.Node.Hostname}}",
                    "--limit-memory", "64m", "--limit-cpu", "0.5", "--limit-pids", "20", "--host", "db:10.9.8.7",
                    "--user", "65534:65534", "--workdir", "/tmp", "--read-only", "--init", "--cap-drop", "NET_RAW",
                    "--mount", "type=tmpfs,target=/scratch,tmpfs-size=1m", "--ulimit", "nofile=100:200",
                    "--dns", "9.9.9.9", "--sysctl", "net.ipv4.ip_default_ttl=77")  # fmt: skip
    [task] = services.until_running("full", 1)
    assert services.exec(task, "hostname").strip() == "full-1"
    assert services.exec(task, "id", "-u").strip() == "65534"
    assert services.exec(task, "pwd").strip() == "/tmp"
    assert "10.9.8.7\tdb" in services.exec(task, "cat", "/etc/hosts")
    assert services.exec(task, "cat", "/proc/sys/net/ipv4/ip_default_ttl").strip() == "77"
    host = services.api.inspect_container(task["Status"]["ContainerStatus"]["ContainerID"])["HostConfig"]
    assert (host["Memory"], host["NanoCpus"], host["PidsLimit"], host["ReadonlyRootfs"]) == (
        64 << 20,
        500_000_000,
        20,
        True,
    )
    node = services.api.info()["Name"]
    assert f"WHERE={node}" in services.exec(task, "env")


def test_templated_subpath_gives_each_slot_its_own_directory(services: Services) -> None:
    options = {"Subpath": "slots/{{.Task.Slot}}"}
    mount = {"Type": "volume", "Source": "parts", "Target": "/part", "VolumeOptions": options}
    command = ["sh", "-c", "hostname >>/part/name; exec sleep 100000"]
    container = {"Hostname": "db-{{.Task.Slot}}", "Mounts": [mount], "Command": command}
    services.create_through_api(container, Name="parts", Mode={"Replicated": {"Replicas": 2}})
    services.until_running("parts", 2)
    read = ("run", "--rm", "-v", "parts:/v", "busybox", "cat", "/v/slots/1/name", "/v/slots/2/name")
    until(
        lambda: services.daemon.docker(*read, check=False) == "db-1\ndb-2\n",
        "each task has written to its own directory",
    )
    services.remove("parts")
    services.daemon.docker("volume", "rm", "parts")


def test_service_logs_include_all_tasks_and_both_streams(services: Services) -> None:
    services.create("talk", "--replicas", "2", command=("sh", "-c", "echo out; echo err >&2; exec sleep 1000"))
    tasks = services.until_running("talk", 2)

    def complete_output() -> str | None:
        result = services.daemon.docker_result("service", "logs", "--timestamps", "talk")
        return result.stdout if result.stdout.count("out") == 2 and result.stderr.count("err") == 2 else None

    output = until(complete_output, "both tasks' lines on both streams")
    assert {line.split()[1].split("@")[0].split(".")[1] for line in output.splitlines()} == {"1", "2"}
    task_log = services.daemon.docker("service", "logs", "--raw", tasks[0]["ID"])
    assert task_log == "out\n"


def test_duplicate_names_and_invalid_specs_are_rejected(services: Services) -> None:
    services.create("web")
    duplicate = services.daemon.docker_result("service", "create", "--detach", "--name", "web", "busybox:latest")
    assert duplicate.returncode != 0
    assert "name conflicts with an existing object" in duplicate.stderr
    invalid = services.daemon.docker_result("service", "update", "--detach", "--constraint-add", "nonsense", "web")
    assert invalid.returncode != 0
    absent = services.daemon.docker_result("service", "inspect", "absent")
    assert "no such service: absent" in absent.stderr.lower()


def test_running_tasks_survive_daemon_crash(services: Services) -> None:
    services.create("web", "--replicas", "3")
    before = services.until_running("web", 3)
    services.daemon.kill()
    survivors = [Path(f"/proc/{task['Status']['ContainerStatus']['PID']}").exists() for task in before]
    assert survivors == [True] * 3
    services.daemon.start()
    after = services.until_running("web", 3)
    assert {task["ID"] for task in after} == {task["ID"] for task in before}


def test_tasks_that_died_while_daemon_was_down_are_replaced(services: Services) -> None:
    services.create("web", "--replicas", "2")
    before = services.until_running("web", 2)
    services.daemon.kill()
    os.kill(before[0]["Status"]["ContainerStatus"]["PID"], signal.SIGKILL)
    services.daemon.start()
    after = services.until_running("web", 2, lambda task: task["ID"] != before[0]["ID"])
    assert before[1]["ID"] in {task["ID"] for task in after}


def test_task_container_restarts_in_place(services: Services) -> None:
    services.create("web", command=("sh", "-c", "echo run | tee -a /runs; exec sleep 100000"))
    [task] = services.until_running("web", 1)
    id = task["Status"]["ContainerStatus"]["ContainerID"]
    with services.client("service", "logs", "-f", "--raw", "web") as read_output:
        for runs in (2, 3):
            services.daemon.docker("restart", id)
            until(lambda: read_output() == "run\n" * runs, "the log continues")  # noqa: B023
            until(lambda: services.exec(task, "cat", "/runs") == "run\n" * runs, "its files are kept")  # noqa: B023
    pid = int(services.daemon.docker("inspect", "--format", "{{.State.Pid}}", id))
    assert [current["Status"]["ContainerStatus"]["PID"] for current in services.running("web")] == [pid]
    services.daemon.docker("exec", id, "rm", "/bin/sh")
    assert "sh" in services.daemon.docker_result("restart", id).stderr
    until(
        lambda: [current["ID"] for current in services.running("web")] not in ([], [task["ID"]]),
        "a replacement task is running",
    )
    assert [current["Status"]["State"] for current in services.tasks("web") if current["ID"] == task["ID"]] == [
        "failed"
    ]
    services.remove("web")


def test_restarted_container_stays_reachable(services: Services) -> None:
    services.daemon.docker("network", "create", "-d", "overlay", "app")
    services.create("web", "--network", "app", "--publish", "8093:80", command=WEB)
    services.create("other", "--network", "app")
    [task], [other] = services.until_running("web", 1), services.until_running("other", 1)
    services.daemon.docker("restart", "-t", "0", task["Status"]["ContainerStatus"]["ContainerID"])
    until(lambda: services.fetch(8093), "the published port responds")
    [address] = services.resolve(other, "web")
    assert services.exec(other, "timeout", "5", "wget", "-qO-", f"http://{address}/") == services.fetch(8093)
    services.remove("web")
    services.remove("other")
    until(lambda: services.daemon.docker_result("network", "rm", "app").returncode == 0, "the network can be removed")


def test_service_can_be_removed_during_container_restart(services: Services) -> None:
    command = ("sh", "-c", "trap '' TERM; while :; do sleep 0.1; done")
    services.create("web", "--stop-signal", "TERM", "--stop-grace-period", "2s", command=command)
    [task] = services.until_running("web", 1)
    restart = subprocess.Popen(
        ["docker", "-H", services.daemon.url, "restart", "-t", "1", task["Status"]["ContainerStatus"]["ContainerID"]],
        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
    )  # fmt: skip
    services.remove("web")
    restart.wait(60)
