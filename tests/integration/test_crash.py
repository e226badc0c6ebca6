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
def fragile() -> Iterator[Daemon]:
    """Yield a dedicated daemon that tests can kill."""
    with daemon() as made:
        made.docker("load", "-i", str(busybox_archive()))
        yield made


def test_random_crashes_leak_nothing_and_api_matches_host(fragile: Daemon) -> None:
    rng = random.Random(SEED)
    before = fragile.snapshot()
    for number in range(CRASHES):
        operation = rng.choice(list(OPERATIONS))
        delay = rng.random() * MAX_CRASH_DELAY
        with _annotate_failure(f"seed {SEED}, crash {number}: {operation} after {delay * 1000:.1f} ms"):
            _crash_during(fragile, operation, delay)
            if rng.random() < 0.3:
                _crash_during_recovery(fragile, rng.random())
            fragile.start()
            _check_consistency(fragile)
    fragile.discard(*(container["Id"] for container in fragile.ask("/containers/json", all="1")))
    _check_consistency(fragile)
    left = [line for line in before.differences(fragile.snapshot()) if not line.startswith(("nft:", "links: new br-"))]
    assert left == []
    assert fragile.docker("volume", "ls", "-q") == ""


def test_containers_survive_daemon_crash_and_exits_are_recovered(fragile: Daemon) -> None:
    """Running containers keep running. Exits during the downtime keep their exit code and logs, and trigger the restart policy."""
    fragile.launch("stays", "sleep", "1000")
    ending = "until [ -e /go ]; do sleep 0.05; done; echo bye; exit 5"
    fragile.docker("run", "-d", "--name", "ends", "busybox", "sh", "-c", ending)
    failing_once = "test -e /once || { touch /once; until [ -e /go ]; do sleep 0.05; done; exit 1; }; sleep 1000"
    fragile.docker("run", "-d", "--name", "again", "--restart", "on-failure", "busybox", "sh", "-c", failing_once)
    pid = _inspect(fragile, "stays")["State"]["Pid"]
    root = Path(f"/proc/{_inspect(fragile, 'ends')['State']['Pid']}/root")
    second = Path(f"/proc/{_inspect(fragile, 'again')['State']['Pid']}")
    fragile.kill()
    (root / "go").touch()
    (second / "root" / "go").touch()
    until(lambda: not root.exists() and not second.exists(), "both containers exit while the daemon is down")
    fragile.start()
    assert _inspect(fragile, "stays")["State"]["Pid"] == pid
    assert fragile.docker("exec", "stays", "echo", "hello") == "hello\n"
    until(lambda: _inspect(fragile, "ends")["State"]["Status"] == "exited", "the exit is recorded")
    assert _inspect(fragile, "ends")["State"]["ExitCode"] == 5
    assert fragile.docker("logs", "ends") == "bye\n"
    until(
        lambda: _inspect(fragile, "again")["State"]["Status"] == "running", "the restart policy restarts the container"
    )
    assert _inspect(fragile, "again")["RestartCount"] == 1
    for name in ("stays", "ends", "again"):
        fragile.discard(name)


def test_manual_stop_persists_across_crash_only_for_unless_stopped(fragile: Daemon) -> None:
    for name in ("always", "unless-stopped"):
        fragile.docker(
            "run", "-d", "--name", name, "--restart", name, "--stop-signal", "KILL", "busybox", "sleep", "1000"
        )
        fragile.docker("stop", name)
    fragile.kill()
    fragile.start()
    until(
        lambda: _inspect(fragile, "always")["State"]["Running"],
        "the new daemon starts the container with restart policy always",
    )
    assert not _inspect(fragile, "unless-stopped")["State"]["Running"]
    fragile.discard("always", "unless-stopped")


def test_graceful_shutdown_leaves_containers_running(fragile: Daemon) -> None:
    fragile.launch("stays", "sleep", "1000")
    pid = _inspect(fragile, "stays")["State"]["Pid"]
    assert fragile.stop() == 0
    assert Path(f"/proc/{pid}").exists()
    fragile.start()
    assert _inspect(fragile, "stays")["State"]["Pid"] == pid
    fragile.discard("stays")


def _crash_during(fragile: Daemon, operation: str, delay: float) -> None:
    id, (method, path) = _prepare(fragile, operation), OPERATIONS[operation][1]
    body = json.dumps(CREATE_BODY) if operation == "create" else ""
    head = f"{method} {path.format(id=id)} HTTP/1.1\r\nHost: d\r\nContent-Type: application/json\r\nContent-Length: {len(body)}"
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(fragile.socket))
        client.sendall(f"{head}\r\n\r\n{body}".encode())
        time.sleep(delay)  # crash at a random point
        fragile.kill()


def _crash_during_recovery(fragile: Daemon, delay: float) -> None:
    fragile.start(wait=False)
    time.sleep(delay)  # startup takes about a second
    fragile.kill()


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


def _prepare(fragile: Daemon, operation: str) -> str:
    state = OPERATIONS[operation][0]
    if state == "none":
        return ""
    id: str = fragile.ask("/containers/create", "POST", body=CREATE_BODY)["Id"]
    if state == "running":
        fragile.ask(f"/containers/{id}/start", "POST")
    return id


def _inspect(fragile: Daemon, name: str) -> dict[str, Any]:
    found: dict[str, Any] = fragile.ask(f"/containers/{name}/json")
    return found


def _check_consistency(fragile: Daemon) -> None:
    """Check that the resources on the host match exactly the containers and states that the API reports."""
    try:
        until(lambda: _actual_resources(fragile) == _expected_resources(fragile), "the host matches the API")
    except AssertionError:
        raise AssertionError(_differences(fragile)) from None
    for container in fragile.ask("/containers/json"):
        state = _inspect(fragile, container["Id"])["State"]
        assert Path(f"/proc/{state['Pid']}").exists(), state


def _expected_resources(fragile: Daemon) -> dict[str, set[str]]:
    """Return the resources that should exist according to the API."""
    containers = fragile.ask("/containers/json", all="1")
    running = {c["Id"] for c in containers if c["State"] in ("running", "paused")}
    known = {c["Id"] for c in containers}
    volumes = {m["Name"] for c in containers for m in c["Mounts"]}
    ports = {str(p["PublicPort"]) for c in containers for p in c["Ports"]}
    return {
        "mounts": running, "cgroups": running, "monitors": running, "namespaces": running, "directories": known, "volumes": volumes,
        "interfaces": {str(len(running))}, "ports": ports,
    }  # fmt: skip


def _actual_resources(fragile: Daemon) -> dict[str, set[str]]:
    """Return the resources that exist on the host."""
    seen = fragile.snapshot()
    published = re.findall(r"tcp \. (\d+) : ", seen.nft)
    return {
        "mounts": _ids(seen.mounts),
        "cgroups": _ids(seen.cgroups),
        "monitors": _ids(seen.processes),
        "namespaces": _ids(folder for folder in seen.folders if "/netns/" in folder),
        "directories": _ids(folder for folder in seen.folders if "/root/containers/" in folder),
        "volumes": {volume["Name"] for volume in fragile.ask("/volumes")["Volumes"]},
        "interfaces": {str(sum(link.startswith("veth") for link in seen.links))},
        "ports": set(published),
    }


def _ids(texts: Iterable[str]) -> set[str]:
    return {id for text in texts for id in ID.findall(text)}


def _differences(fragile: Daemon) -> str:
    traces, claims = _actual_resources(fragile), _expected_resources(fragile)
    lines = [
        f"{kind}: {traces[kind]} on the host, {claims[kind]} according to the API"
        for kind in claims
        if traces[kind] != claims[kind]
    ]
    return "\n".join([*lines, fragile.tail()])


@contextmanager
def _annotate_failure(what: str) -> Iterator[None]:
    """Add a note to any exception raised in the block."""
    try:
        yield
    except BaseException as error:
        error.add_note(what)
        raise
