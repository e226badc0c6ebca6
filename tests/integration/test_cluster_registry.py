"""The cluster's registry on hosts that are apart: pushed to one, kept by two, pulled by all, also after the first is lost."""

import json
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from examples.lab.hosts import Host
from tests.harness.lab import Formed, ask
from tests.harness.lab import lab as make
from tests.harness.wait import until

NAME = "localhost:5000/team/app"


@pytest.fixture(scope="module")
def lab() -> Iterator[Formed]:
    with make(managers=1, workers=2) as made:
        made.managers[0].shoal("registry", "update", "--patience", "1s")
        yield made


@pytest.fixture(autouse=True)
def whole(lab: Formed) -> Iterator[None]:
    yield
    for host in lab.hosts:
        host.start()
    lab.cluster.until_ready()


def usage(host: Host) -> dict[str, Any]:
    socket = host.url.removeprefix("unix://")
    command = ["curl", "-sS", "--unix-socket", socket, "http://d/shoal/v1/registry/usage"]
    found: dict[str, Any] = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
    return found


def push(host: Host, tag: str) -> None:
    host.docker("tag", "busybox", f"{NAME}:{tag}")
    host.docker("push", f"{NAME}:{tag}")


def forget(host: Host) -> None:
    """All images but those that a container needs."""
    host.docker("rmi", "-f", *{*host.docker("images", "-aq").split()})


def test_a_push_to_one_host_is_a_push_to_all_and_outlives_it(lab: Formed) -> None:
    manager, pusher, other = lab.hosts
    push(pusher, "1")
    told = usage(manager)
    assert sum(node["blobs"] for node in told["nodes"]) == 2 * told["blobs"]
    assert told["thin"] == 0
    pusher.kill()
    for host in (manager, other):
        forget(host)
        assert "Status: Downloaded newer image" in host.docker("pull", f"{NAME}:1")
        assert host.docker("run", "--rm", f"{NAME}:1", "echo", "here").strip() == "here"
    until(lambda: _held_by(manager, {manager.name, other.name}), "another host took the lost one's part", timeout=30)


def _held_by(host: Host, names: set[str]) -> bool:
    told = usage(host)
    return {n["hostname"] for n in told["nodes"] if n["blobs"] == told["blobs"]} == names and not told["thin"]


def test_tasks_on_every_host_run_what_one_host_pushed(lab: Formed) -> None:
    manager, pusher, _ = lab.hosts
    push(pusher, "2")
    options = ("--name", "everywhere", "--mode", "global", "--stop-signal", "KILL")
    manager.docker("service", "create", "-d", *options, f"{NAME}:2", "sleep", "10000")
    lab.cluster.until_running("everywhere", 3)
    manager.docker("service", "rm", "everywhere")
    until(lambda: not any(ask(host, "/containers/json", all="1") for host in lab.hosts), "no container uses the image")


def test_what_is_removed_and_collected_leaves_all_hosts(lab: Formed) -> None:
    manager, pusher, other = lab.hosts
    push(pusher, "3")
    for tag in other.shoal("registry", "tags", "team/app", "-q").split():
        manager.shoal("registry", "rm", f"team/app:{tag}")
    manager.shoal("registry", "gc", "-f", "--untagged")
    until(lambda: usage(manager)["blobs"] == 0, "the registry is empty")
    assert pusher.shoal("registry", "ls", "-q").split() == []
