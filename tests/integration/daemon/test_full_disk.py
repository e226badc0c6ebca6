"""Tests a cluster's only node whose disk a container, a log or a volume fills: the finding, its command, and a deploy of the fix."""

import json
import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from manager.api.status.status import PATH as STATUS_PATH
from tests.harness.daemon import Daemon, daemon
from tests.harness.images import archive, busybox_archive, busybox_layer, layer
from tests.harness.machine import run
from tests.harness.registry import docker_registry
from tests.harness.wait import until

MIB = 1 << 20
KEEP_WRITING = "while :; do cat /dev/zero >>/export 2>/dev/null; usleep 10000; done"
WAIT_FOR_RELEASE = (
    "until [ -e /dev/shm/go ]; do usleep 50000; done"  # so that the deploy finishes before the disk is full
)
FIXED = "echo fixed >/state && exec sleep 100000"


@pytest.fixture
def node() -> Iterator[Daemon]:
    """Yield a daemon whose root directory is a 160 MiB ext4 file system."""
    with daemon("--min-free-disk", "20m", start=False) as node:
        image = node.directory / "disk.img"
        run("truncate", "--size", "160M", str(image))
        run("mkfs.ext4", "-q", "-m", "0", "-b", "4096", str(image))
        node.root.mkdir()
        run("mount", "-o", "loop", str(image), str(node.root))
        node.start()
        node.docker("load", "-i", str(busybox_archive()))
        yield node


def deploy(node: Daemon, directory: Path, script: str, **settings: Any) -> None:
    service = {
        "image": "busybox",
        "pull_policy": "never",
        "restart": "always",
        "stop_signal": "KILL",
        "command": ["sh", "-c", script],
        **settings,
    }
    file = directory / "compose.yaml"
    file.write_text(json.dumps({"name": "app", "services": {"export": service}}))
    shoal(node, "up", "--wait", "-f", str(file))


def shoal(node: Daemon, *arguments: str) -> str:
    result = node.shoal(*arguments)
    assert result.returncode == 0, result.stderr
    return result.stdout


def wait_for_finding(node: Daemon, subject: str) -> str:
    """Wait until the only finding about the disk reports that `subject` has filled it, and return its remedy."""

    def list_problems() -> list[dict[str, str]]:
        return [each for each in node.call_api(STATUS_PATH)["Problems"] if each["Check"] == "disk"]

    def find_remedy() -> str:
        problems = list_problems()
        is_named = len(problems) == 1 and re.search(f"is full.*{subject}", problems[0]["Text"])
        return problems[0]["Remedy"] if is_named else ""

    return until(find_remedy, lambda: f"{subject} is named in {list_problems()}", timeout=60)


def wait_for_space(node: Daemon) -> None:
    until(lambda: shutil.disk_usage(node.root).free > 80 * MIB, "the space is free again", timeout=60)


def wait_for_only_container(node: Daemon) -> str:
    def find_container() -> str:
        ids = node.docker("ps", "-q").split()
        return ids[0] if len(ids) == 1 else ""

    return until(find_container, "exactly one container runs", timeout=60)


def release_writer(node: Daemon) -> None:
    node.docker("exec", wait_for_only_container(node), "touch", "/dev/shm/go")


def read_in_task(node: Daemon, path: str) -> str:
    """Wait for content, because a task counts as running before its script has written anything."""
    container = wait_for_only_container(node)
    return until(lambda: node.docker("exec", container, "cat", path, check=False).strip(), f"{path} has content")


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_deploy_replaces_a_task_that_keeps_filling_the_disk(node: Daemon, tmp_path: Path, order: str) -> None:
    update = {"update_config": {"order": order, "monitor": "100ms"}}
    deploy(node, tmp_path, f"{WAIT_FOR_RELEASE}; {KEEP_WRITING}", deploy=update)
    release_writer(node)
    wait_for_finding(node, "of service app_export")
    report = node.shoal("doctor").stdout
    assert report.count("app_export") == 3, report  # the container, its service and the command
    assert "free space" not in report.replace("no free space", "")

    deploy(node, tmp_path, FIXED, deploy=update)
    assert read_in_task(node, "/state") == "fixed"
    wait_for_space(node)


def test_task_that_fills_the_disk_stops_only_for_an_image_that_needs_its_space(node: Daemon, tmp_path: Path) -> None:
    image = "127.0.0.1:5555/export"
    file = tmp_path / "image.tar"
    file.write_bytes(archive([busybox_layer(), layer({"large": os.urandom(8 * MIB)})], [f"{image}:fixed"]))
    with docker_registry(node, 5555):
        node.docker("load", "-i", str(file))
        node.docker("push", f"{image}:fixed")
        node.docker("rmi", f"{image}:fixed")
        node.docker("swarm", "init", "--advertise-addr", "127.0.0.1")
        options = "--name", "export", "--stop-signal", "KILL", "--restart-delay", "100ms", "--no-resolve-image"
        shoal(node, "service", "create", "-d", *options, "busybox", "sh", "-c", f"{WAIT_FOR_RELEASE}; {KEEP_WRITING}")
        release_writer(node)
        wait_for_finding(node, "of service export")
        serving = node.docker("ps", "-q")

        shoal(node, "service", "update", "-d", "--image", f"{image}:typo", "export")
        until(lambda: "update paused" in node.docker("service", "inspect", "export"), "the update has failed")
        assert node.docker("ps", "-q") == serving

        shoal(node, "service", "update", "--image", f"{image}:fixed", "--args", f"sh -c '{FIXED}'", "export")
    assert read_in_task(node, "/state") == "fixed"
    wait_for_space(node)


def test_stopped_service_keeps_its_files_until_another_version_is_deployed(node: Daemon, tmp_path: Path) -> None:
    script = (
        f"[ -e /state ] || {{ echo first >/state; {WAIT_FOR_RELEASE}; cat /dev/zero >/export; }}; exec sleep 100000"
    )
    deploy(node, tmp_path, script, volumes=["/data"])
    node.docker("exec", wait_for_only_container(node), "sh", "-c", "echo kept >/data/row")
    release_writer(node)
    wait_for_finding(node, "of service app_export")
    shoal(node, "stop", "-p", "app")
    [stopped] = node.docker("ps", "-aq").split()
    assert "A /export" in node.docker("diff", stopped)

    deploy(node, tmp_path, FIXED, volumes=["/data"])
    assert read_in_task(node, "/data/row") == "kept"
    wait_for_space(node)


def test_advised_command_frees_the_files_of_a_task_and_keeps_its_volume(node: Daemon, tmp_path: Path) -> None:
    first_run = f"echo kept >/data/row; {WAIT_FOR_RELEASE}; cat /dev/zero >/export"
    deploy(node, tmp_path, f"[ -e /data/row ] || {{ {first_run}; }}; exec sleep 100000", volumes=["/data"])
    release_writer(node)
    command = wait_for_finding(node, "of service app_export").split("`")[1]
    shoal(node, *command.split()[1:])
    wait_for_space(node)
    assert read_in_task(node, "/data/row") == "kept"


def test_advised_command_frees_a_log(node: Daemon) -> None:
    script = "head -c 200000000 /dev/zero; touch /dev/shm/done; exec sleep 100000"
    node.docker("run", "-d", "--name", "agent", "--log-opt", "max-size=-1", "busybox", "sh", "-c", script)
    command = wait_for_finding(node, "the log of container agent").split("`")[1]
    until(lambda: "done" in node.docker("exec", "agent", "ls", "/dev/shm"), "the container has stopped logging")
    run("sh", "-c", command)
    wait_for_space(node)
    node.docker("exec", "agent", "sh", "-c", "echo later >/proc/1/fd/1")
    until(lambda: node.docker("logs", "agent").endswith("later\n"), "the container still logs")


def test_daemon_and_deploy_use_the_reserve_if_a_volume_fills_the_disk(node: Daemon, tmp_path: Path) -> None:
    fill = "for i in 1 2 3; do sleep 1; cat /dev/zero >>/data/export; sync -f /data; done; exec sleep 100000"
    deploy(node, tmp_path, f"{WAIT_FOR_RELEASE}; {fill}", volumes=["/data"])
    release_writer(node)
    remedy = wait_for_finding(node, r"volume \w+ of service app_export")
    assert " rm " not in remedy
    until(lambda: "sleep 100000" in node.docker("top", node.docker("ps", "-q").strip()).replace(fill, ""), "it rests")
    node.kill()
    node.start()

    deploy(node, tmp_path, f"rm /data/export; {FIXED}", volumes=["/data"])
    assert read_in_task(node, "/state") == "fixed"
    wait_for_space(node)


def test_log_of_a_standalone_container_is_bounded_and_inspect_shows_no_option(node: Daemon) -> None:
    node.docker("run", "--name", "agent", "-d", "busybox", "sh", "-c", "head -c 125000000 /dev/zero")
    node.docker("wait", "agent")
    details = node.call_api("/containers/agent/json")
    assert details["HostConfig"]["LogConfig"] == {"Type": "json-file", "Config": {}}
    files = {path.stat().st_ino: path.stat().st_size for path in Path(details["LogPath"]).parent.iterdir()}
    assert 80 * MIB <= sum(files.values()) <= 101 * MIB
