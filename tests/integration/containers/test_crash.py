"""Kills the daemon at random points during container operations, then checks that the API matches the host and nothing leaked.

SHOAL_TEST_CRASHES sets the number of crashes, and SHOAL_TEST_SEED reproduces a run.
"""

import json
import os
import random
import re
import socket
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.wait import until

CRASHES = int(os.environ.get("SHOAL_TEST_CRASHES", "24"))
SEED = int(os.environ.get("SHOAL_TEST_SEED", "0")) or random.SystemRandom().randrange(1, 10**9)
MAX_CRASH_DELAY = 0.12  # seconds; about the duration of the slowest operation
ID = re.compile(r"[0-9a-f]{64}")
CREATE_BODY = {
    "Image": "busybox",
    "Cmd": ["sleep", "1000"],
    "StopSignal": "KILL",
    "Volumes": {"/anonymous": {}},
    "ExposedPorts": {"80/tcp": {}},
    "HostConfig": {"PortBindings": {"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": ""}]}, "IpcMode": "shareable"},
}


@pytest.fixture(scope="module")
def node() -> Iterator[Daemon]:
    """Yield a dedicated daemon that tests can kill."""
    with daemon() as started:
        started.docker("load", "-i", str(busybox_archive()))
        yield started


def test_random_crashes_leak_nothing_and_api_matches_host(node: Daemon) -> None:
    rng = random.Random(SEED)
    before = node.snapshot()
    for number in range(CRASHES):
        operation = rng.choice(list(OPERATIONS))
        delay = rng.random() * MAX_CRASH_DELAY
        with _annotate_failure(f"seed {SEED}, crash {number}: {operation} after {delay * 1000:.1f} ms"):
            _crash_during(node, operation, delay)
            if rng.random() < 0.3:
                _crash_during_recovery(node, rng.random())
            node.start()
            _check_consistency(node)
    node.remove_containers(*(container["Id"] for container in node.call_api("/containers/json", all="1")))
    _check_consistency(node)
    leaked = [line for line in before.differences(node.snapshot()) if not line.startswith(("nft:", "links: new br-"))]
    assert leaked == []
    assert node.docker("volume", "ls", "-q") == ""


def test_containers_survive_daemon_crash_and_exits_are_recovered(node: Daemon) -> None:
    """Running containers keep running. Exits during the downtime keep their exit code and logs, and trigger the restart policy."""
    node.launch("stays", "sleep", "1000")
    exit_script = "until [ -e /go ]; do sleep 0.05; done; echo bye; exit 5"
    node.docker("run", "-d", "--name", "ends", "busybox", "sh", "-c", exit_script)
    failing_once = "test -e /once || { touch /once; until [ -e /go ]; do sleep 0.05; done; exit 1; }; sleep 1000"
    node.docker("run", "-d", "--name", "again", "--restart", "on-failure", "busybox", "sh", "-c", failing_once)
    pid = _inspect(node, "stays")["State"]["Pid"]
    root = Path(f"/proc/{_inspect(node, 'ends')['State']['Pid']}/root")
    second = Path(f"/proc/{_inspect(node, 'again')['State']['Pid']}")
    node.kill()
    (root / "go").touch()
    (second / "root" / "go").touch()
    until(lambda: not root.exists() and not second.exists(), "both containers exit while the daemon is down")
    node.start()
    assert _inspect(node, "stays")["State"]["Pid"] == pid
    assert node.docker("exec", "stays", "echo", "hello") == "hello\n"
    until(lambda: _inspect(node, "ends")["State"]["Status"] == "exited", "the exit is recorded")
    assert _inspect(node, "ends")["State"]["ExitCode"] == 5
    assert node.docker("logs", "ends") == "bye\n"
    until(lambda: _inspect(node, "again")["State"]["Status"] == "running", "the restart policy restarts the container")
    assert _inspect(node, "again")["RestartCount"] == 1
    for name in ("stays", "ends", "again"):
        node.remove_containers(name)


def test_manual_stop_persists_across_crash_only_for_unless_stopped(node: Daemon) -> None:
    for name in ("always", "unless-stopped"):
        node.docker("run", "-d", "--name", name, "--restart", name, "--stop-signal", "KILL", "busybox", "sleep", "1000")
        node.docker("stop", name)
    node.kill()
    node.start()
    until(
        lambda: _inspect(node, "always")["State"]["Running"],
        "the new daemon starts the container with restart policy always",
    )
    assert not _inspect(node, "unless-stopped")["State"]["Running"]
    node.remove_containers("always", "unless-stopped")


def test_graceful_shutdown_leaves_containers_running(node: Daemon) -> None:
    node.launch("stays", "sleep", "1000")
    pid = _inspect(node, "stays")["State"]["Pid"]
    assert node.stop() == 0
    assert Path(f"/proc/{pid}").exists()
    node.start()
    assert _inspect(node, "stays")["State"]["Pid"] == pid
    node.remove_containers("stays")


def _crash_during(node: Daemon, operation: str, delay: float) -> None:
    id, (method, path) = _prepare(node, operation), OPERATIONS[operation][1]
    body = json.dumps(CREATE_BODY) if operation == "create" else ""
    head = f"{method} {path.format(id=id)} HTTP/1.1\r\nHost: d\r\nContent-Type: application/json\r\nContent-Length: {len(body)}"
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(node.socket))
        client.sendall(f"{head}\r\n\r\n{body}".encode())
        time.sleep(delay)  # crash at a random point
        node.kill()


def _crash_during_recovery(node: Daemon, delay: float) -> None:
    node.start(wait=False)
    time.sleep(delay)  # startup takes about a second
    node.kill()


# operation → (initial container state, request)
OPERATIONS = {
    "create": ("none", ("POST", "/containers/create")),
    "start": ("created", ("POST", "/containers/{id}/start")),
    "stop": ("running", ("POST", "/containers/{id}/stop")),
    "restart": ("running", ("POST", "/containers/{id}/restart")),
    "pause": ("running", ("POST", "/containers/{id}/pause")),
    "remove": ("created", ("DELETE", "/containers/{id}?v=1")),
    "remove by force": ("running", ("DELETE", "/containers/{id}?v=1&force=1")),
}


def _prepare(node: Daemon, operation: str) -> str:
    state = OPERATIONS[operation][0]
    if state == "none":
        return ""
    id: str = node.call_api("/containers/create", "POST", body=CREATE_BODY)["Id"]
    if state == "running":
        node.call_api(f"/containers/{id}/start", "POST")
    return id


def _inspect(node: Daemon, name: str) -> dict[str, Any]:
    details: dict[str, Any] = node.call_api(f"/containers/{name}/json")
    return details


def _check_consistency(node: Daemon) -> None:
    """Check that the resources on the host match exactly the containers and states that the API reports."""
    try:
        until(lambda: _actual_resources(node) == _expected_resources(node), "the host matches the API")
    except AssertionError:
        raise AssertionError(_differences(node)) from None
    for container in node.call_api("/containers/json"):
        state = _inspect(node, container["Id"])["State"]
        assert Path(f"/proc/{state['Pid']}").exists(), state


def _expected_resources(node: Daemon) -> dict[str, set[str]]:
    """Return the resources that should exist according to the API."""
    containers = node.call_api("/containers/json", all="1")
    running = {c["Id"] for c in containers if c["State"] in ("running", "paused")}
    container_ids = {c["Id"] for c in containers}
    volumes = {m["Name"] for c in containers for m in c["Mounts"]}
    ports = {str(p["PublicPort"]) for c in containers for p in c["Ports"]}
    return {
        "mounts": running, "cgroups": running, "monitors": running, "namespaces": running, "directories": container_ids, "volumes": volumes,
        "interfaces": {str(len(running))}, "ports": ports,
    }  # fmt: skip


def _actual_resources(node: Daemon) -> dict[str, set[str]]:
    """Return the resources that exist on the host."""
    snapshot = node.snapshot()
    published = re.findall(r"tcp \. (\d+) : ", snapshot.nft)
    return {
        "mounts": _ids(snapshot.mounts),
        "cgroups": _ids(snapshot.cgroups),
        "monitors": _ids(snapshot.processes),
        "namespaces": _ids(directory for directory in snapshot.directories if "/netns/" in directory),
        "directories": _ids(directory for directory in snapshot.directories if "/root/containers/" in directory),
        "volumes": {volume["Name"] for volume in node.call_api("/volumes")["Volumes"]},
        "interfaces": {str(sum(link.startswith("veth") for link in snapshot.links))},
        "ports": set(published),
    }


def _ids(texts: Iterable[str]) -> set[str]:
    return {id for text in texts for id in ID.findall(text)}


def _differences(node: Daemon) -> str:
    actual, expected = _actual_resources(node), _expected_resources(node)
    lines = [
        f"{kind}: {actual[kind]} on the host, {expected[kind]} according to the API"
        for kind in expected
        if actual[kind] != expected[kind]
    ]
    return "\n".join([*lines, node.tail()])


@contextmanager
def _annotate_failure(note: str) -> Iterator[None]:
    """Add a note to any exception raised in the block."""
    try:
        yield
    except BaseException as error:
        error.add_note(note)
        raise
