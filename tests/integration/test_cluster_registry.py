"""Tests the cluster registry on separate hosts: an image pushed to one is stored on two and survives the loss of the first."""

import json
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from examples.lab.hosts import Host
from tests.harness.lab import ClusterLab, call_host_api
from tests.harness.lab import lab as make
from tests.harness.wait import until

REPOSITORY = "localhost:5000/team/app"


@pytest.fixture(scope="module")
def lab() -> Iterator[ClusterLab]:
    with make(managers=1, workers=2) as cluster_lab:
        cluster_lab.managers[0].shoal("registry", "update", "--patience", "1s")
        yield cluster_lab


@pytest.fixture(autouse=True)
def restart_hosts(lab: ClusterLab) -> Iterator[None]:
    yield
    for host in lab.hosts:
        host.start()
    lab.cluster.until_ready()


def registry_usage(host: Host) -> dict[str, Any]:
    socket = host.url.removeprefix("unix://")
    command = ["curl", "-sS", "--unix-socket", socket, "http://d/shoal/v1/registry/usage"]
    usage: dict[str, Any] = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
    return usage


def push(host: Host, tag: str) -> None:
    host.docker("tag", "busybox", f"{REPOSITORY}:{tag}")
    host.docker("push", f"{REPOSITORY}:{tag}")


def remove_images(host: Host) -> None:
    """Remove all images that no container uses."""
    host.docker("rmi", "-f", *{*host.docker("images", "-aq").split()})


def test_pushed_image_is_replicated_and_survives_loss_of_its_host(lab: ClusterLab) -> None:
    manager, pusher, other = lab.hosts
    push(pusher, "1")
    usage = registry_usage(manager)
    assert sum(node["blobs"] for node in usage["nodes"]) == 2 * usage["blobs"]
    assert usage["thin"] == 0
    pusher.kill()
    for host in (manager, other):
        remove_images(host)
        assert "Status: Downloaded newer image" in host.docker("pull", f"{REPOSITORY}:1")
        assert host.docker("run", "--rm", f"{REPOSITORY}:1", "echo", "here").strip() == "here"
    until(
        lambda: _is_fully_replicated_on(manager, {manager.name, other.name}),
        "the lost host's blobs are replicated to another host",
        timeout=30,
    )


def _is_fully_replicated_on(host: Host, names: set[str]) -> bool:
    usage = registry_usage(host)
    return {n["hostname"] for n in usage["nodes"] if n["blobs"] == usage["blobs"]} == names and not usage["thin"]


def test_tasks_on_all_hosts_run_image_pushed_to_one(lab: ClusterLab) -> None:
    manager, pusher, _ = lab.hosts
    push(pusher, "2")
    options = ("--name", "everywhere", "--mode", "global", "--stop-signal", "KILL")
    manager.docker("service", "create", "-d", *options, f"{REPOSITORY}:2", "sleep", "10000")
    lab.cluster.until_running("everywhere", 3)
    manager.docker("service", "rm", "everywhere")
    until(
        lambda: not any(call_host_api(host, "/containers/json", all="1") for host in lab.hosts),
        "no container uses the image",
    )


def test_registry_gc_deletes_removed_images_on_all_hosts(lab: ClusterLab) -> None:
    manager, pusher, other = lab.hosts
    push(pusher, "3")
    for tag in other.shoal("registry", "tags", "team/app", "-q").split():
        manager.shoal("registry", "rm", f"team/app:{tag}")
    manager.shoal("registry", "gc", "-f", "--untagged")
    until(lambda: registry_usage(manager)["blobs"] == 0, "the registry is empty")
    assert pusher.shoal("registry", "ls", "-q").split() == []
