"""Tests the cluster registry on separate hosts: an image pushed to one is stored on two and survives the loss of the first."""

import json
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from examples.lab.hosts import Host
from tests.harness.images import layer
from tests.harness.lab import ClusterLab, call_host_api
from tests.harness.lab import lab as make
from tests.harness.wait import until

REPOSITORY = "localhost:5000/team/app"


@pytest.fixture(scope="module")
def lab() -> Iterator[ClusterLab]:
    with make(managers=1, workers=2) as cluster_lab:
        cluster_lab.managers[0].shoal("registry", "update", "--replace-after", "1s")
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


def test_images_of_a_removed_host_return_from_a_local_image_or_with_a_push() -> None:
    with make(managers=1, workers=2) as hosts:
        manager, removed, survivor = hosts.hosts
        manager.shoal("registry", "update", "--copies", "1")
        for tag in ("pulled", "lost"):
            _push_unique_image(removed, tag)
        survivor.docker("pull", f"{REPOSITORY}:pulled")
        removed.kill()
        assert _is_claimed(manager, "lost")

        manager.docker("node", "rm", "--force", removed.name)
        manager.shoal("registry", "update", "--copies", "2")
        assert not _is_claimed(manager, "lost")
        until(lambda: _is_claimed(manager, "pulled"), "the survivor's image has restored the blobs", timeout=60)

        _push_unique_image(survivor, "lost")
        manager.shoal("registry", "gc", "-f", "--untagged")  # the first image had another creation time
        names = {manager.name, survivor.name}
        until(lambda: _is_fully_replicated_on(manager, names), "both hosts store all blobs", timeout=60)
        survivor.kill()
        for tag in ("pulled", "lost"):
            assert "Status: Downloaded newer image" in manager.docker("pull", f"{REPOSITORY}:{tag}")


def _push_unique_image(host: Host, tag: str) -> None:
    """Push an image whose layer depends only on the tag."""
    archive = host.folder / f"{tag}.tar"
    archive.write_bytes(layer({tag: tag.encode()}))
    host.docker("import", str(archive), f"{REPOSITORY}:{tag}")
    host.docker("push", f"{REPOSITORY}:{tag}")


def _is_claimed(host: Host, tag: str) -> bool:
    url = f"http://localhost:5000/v2/team/app/manifests/{tag}"
    return host.run("curl", "--silent", "--head", "--output", "/dev/null", "--write-out", "%{http_code}", url) == "200"
