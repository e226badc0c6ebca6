"""Tests the container options that Shoal's services support beyond Swarm's, as observed from inside the container."""

import json
import os
import signal
from pathlib import Path

from tests.harness.services import WEB, Services
from tests.harness.wait import until


def test_extended_service_options_reach_container(services: Services) -> None:
    container_spec = {
        "UTSMode": "host",
        "Runtime": "runc",
        "Annotations": {"org.example": "1"},
        "CpuShares": 512,
        "CpusetCpus": "0",
        "DeviceCgroupRules": ["c 1:3 mr"],
        "CgroupnsMode": "host",
    }
    services.create_through_api(container_spec, Name="app")
    [task] = services.until_running("app", 1)
    host_name = services.daemon.docker("run", "--rm", "--uts", "host", "busybox", "hostname")
    assert services.exec(task, "hostname") == host_name
    assert "Cpus_allowed_list:\t0\n" in services.exec(task, "cat", "/proc/self/status")
    [details] = json.loads(services.daemon.docker("inspect", task["Status"]["ContainerStatus"]["ContainerID"]))
    host = details["HostConfig"]
    assert (host["Runtime"], host["CpuShares"], host["CgroupnsMode"]) == ("runc", 512, "host")
    assert (host["Annotations"], host["DeviceCgroupRules"]) == ({"org.example": "1"}, ["c 1:3 mr"])


def test_container_name_resolves_and_passes_to_replacement_task(services: Services) -> None:
    services.daemon.docker("network", "create", "-d", "overlay", "--internal", "inner")
    inner = {"Networks": [{"Target": "inner"}]}
    services.create_through_api({"ContainerName": "my-db"}, Name="db", TaskTemplate=inner)
    [first] = services.until_running("db", 1)
    assert (
        services.daemon.docker("exec", "my-db", "hostname").strip() in first["Status"]["ContainerStatus"]["ContainerID"]
    )
    services.create_through_api({"ContainerName": "my-db"}, Name="twin")
    services.until_running("twin", 1)
    services.create_through_api({"Links": ["db:database"]}, Name="web", TaskTemplate=inner)
    [web] = services.until_running("web", 1)
    assert services.resolve(web, "database") == services.resolve(web, "db") != set()
    assert services.resolve(web, "db") <= services.resolve(web, "my-db")
    assert services.resolve(first, "database") == set(), "a link resolves only in the tasks that declare it"
    assert services.containers("db")[0]["Names"] == ["/my-db"], "another service cannot take over the name"
    services.update("db", "--force")
    [second] = services.until_running("db", 1, lambda task: task["ID"] != first["ID"])
    output = services.daemon.docker("inspect", "--format", "{{.ID}}", "my-db").strip()
    assert output == second["Status"]["ContainerStatus"]["ContainerID"]
    services.remove_all()
    services.daemon.docker("network", "rm", "inner")


def test_port_with_host_ip_listens_only_on_that_address(services: Services) -> None:
    port = {"TargetPort": 80, "PublishedPort": 8085, "PublishMode": "host", "HostIP": "127.0.0.1"}
    services.create_through_api({"Command": [*WEB]}, Name="web", EndpointSpec={"Ports": [port]})
    services.until_running("web", 1)
    until(lambda: services.fetch(8085), "the port responds on loopback")
    assert services.fetch(8085, services.daemon.address) == ""


def test_service_waits_for_healthy_dependency(services: Services) -> None:
    dependencies = [{"Service": "db", "Condition": "healthy"}]
    services.create_through_api({}, Name="web", DependsOn=dependencies)
    check = {"Test": ["CMD", "test", "-e", "/tmp/up"], "Interval": 100_000_000, "Retries": 1000}
    services.create_through_api({"Healthcheck": check}, Name="db")
    [db] = until(lambda: services.containers("db"), "the container of db is running")
    until(lambda: services.tasks("web")[0]["Status"]["State"] == "ready", "the task of web is prepared")
    assert "waiting for db to be healthy" in services.daemon.docker("service", "ps", "--no-trunc", "web")
    services.daemon.docker("exec", db["Id"], "touch", "/tmp/up")
    services.until_running("web", 1)


def test_post_start_and_pre_stop_hooks_run(services: Services) -> None:
    services.daemon.docker("volume", "create", "diary")
    container_spec = {
        "Mounts": [{"Type": "volume", "Source": "diary", "Target": "/diary"}],
        "PostStart": [
            {
                "Command": ["sh", "-c", "sleep 0.2; echo $WHO $(id -u) $PWD >/diary/began"],
                "Env": ["WHO=me"],
                "User": "0",
            },
            {"Command": ["cat", "/diary/began"]},
        ],
        "PreStop": [{"Command": ["sh", "-c", "pwd >/diary/ended"], "WorkingDir": "/tmp"}],
    }
    services.create_through_api(container_spec, Name="app")
    [task] = services.until_running("app", 1)
    assert services.exec(task, "cat", "/diary/began") == "me 0 /\n"
    services.remove("app")
    output = services.daemon.docker("run", "--rm", "-v", "diary:/diary", "busybox", "cat", "/diary/ended")
    assert output == "/tmp\n"
    services.daemon.docker("volume", "rm", "diary")


def test_failed_post_start_hook_fails_task(services: Services) -> None:
    services.create_through_api({"PostStart": [{"Command": ["sh", "-c", "echo no licence; exit 3"]}]}, Name="app")
    task = until(
        lambda: next((t for t in services.tasks("app") if t["Status"]["State"] == "failed"), None),
        "the task has failed",
    )
    assert task is not None
    assert task["Status"]["Err"] == (
        "post_start command 'sh -c echo no licence; exit 3' exited with status 3: no licence"
    )
    until(
        lambda: (
            not [c for c in services.containers("app") if c["Id"] == task["Status"]["ContainerStatus"]["ContainerID"]]
        ),
        "its container is stopped",
    )


def test_hooks_run_on_container_restart(services: Services) -> None:
    container_spec = {
        "PostStart": [{"Command": ["sh", "-c", "echo started >>/log"]}],
        "PreStop": [{"Command": ["sh", "-c", "test ! -e /busy && echo stopping >>/log"]}],
    }
    services.create_through_api(container_spec, Name="app")
    [task] = services.until_running("app", 1)
    id = task["Status"]["ContainerStatus"]["ContainerID"]
    services.daemon.docker("restart", id)
    services.exec(task, "touch", "/busy")
    for command in ("restart", "stop"):
        refused = services.daemon.docker_result(command, id)
        assert "cannot stop container: pre_stop command" in refused.stderr
    services.exec(task, "rm", "/busy")
    services.daemon.docker("restart", id)
    assert services.exec(task, "cat", "/log") == "started\n" + "stopping\nstarted\n" * 2
    assert [current["ID"] for current in services.running("app")] == [task["ID"]]
    services.daemon.docker("stop", id)
    until(
        lambda: [current["ID"] for current in services.running("app")] not in ([], [task["ID"]]),
        "a replacement task is running",
    )
    assert services.daemon.call_api(f"/tasks/{task['ID']}")["StopReason"] == "container_stopped"
    assert services.daemon.docker("cp", f"{id}:/log", "-").count("stopping") == 3
    assert "`shoal start app`" in services.daemon.docker_result("start", id).stderr


def test_task_that_loses_its_monitor_has_that_stop_reason(services: Services) -> None:
    services.create_through_api({}, Name="app")
    [task] = services.until_running("app", 1)
    process = Path(f"/proc/{task['Status']['ContainerStatus']['PID']}/status").read_text()
    monitor = int(process.partition("PPid:")[2].split()[0])
    assert task["Status"]["ContainerStatus"]["ContainerID"] in Path(f"/proc/{monitor}/cmdline").read_text()

    os.kill(monitor, signal.SIGKILL)
    reason = until(lambda: services.daemon.call_api(f"/tasks/{task['ID']}").get("StopReason"), "the task has stopped")
    assert reason == "monitor_lost"


def test_failed_pre_stop_hook_postpones_stop(services: Services) -> None:
    container_spec = {"PreStop": [{"Command": ["rm", "/tmp/idle"]}]}
    services.create_through_api(container_spec, Name="app")
    [task] = services.until_running("app", 1)
    services.daemon.docker("service", "rm", "app")
    container = task["Status"]["ContainerStatus"]["ContainerID"]
    until(lambda: "container stop postponed" in services.daemon.tail(200), "the stop is postponed")
    assert services.daemon.docker("inspect", "--format", "{{.State.Running}}", container).strip() == "true"
    services.daemon.docker("exec", container, "touch", "/tmp/idle")
    until(lambda: not services.containers("app", all=True), "the next attempt stops the container")


def test_daemon_crash_during_post_start_hook_fails_task(services: Services) -> None:
    services.create_through_api({"PostStart": [{"Command": ["sleep", "1000"]}]}, Name="app")
    [container] = until(lambda: services.containers("app"), "the container is running")
    services.daemon.kill()
    services.daemon.start()
    reason = "the post_start hooks were interrupted by a daemon restart"
    until(lambda: [t for t in services.tasks("app") if t["Status"].get("Err") == reason], "the task has failed")
    until(lambda: container["Id"] not in [c["Id"] for c in services.containers("app")], "its container is stopped")
