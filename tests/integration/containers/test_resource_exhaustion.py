"""Tests a host under stress: a full disk, a log flood, a fork bomb, OOM kills and 200 containers."""

import json
import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.images import archive, busybox_archive, layer
from tests.harness.machine import run
from tests.harness.wait import until


def _state(shoald: Daemon, name: str) -> Any:
    return shoald.call_api(f"/containers/{name}/json")["State"]


def test_oom_killed_container_reports_state_and_event(shoald: Daemon) -> None:
    script = "x=a; while true; do x=$x$x; done"
    result = shoald.docker_result(
        "run", "--name", "eater", "--memory", "16m", "--memory-swap", "16m", "busybox", "sh", "-c", script
    )
    assert result.returncode == 137
    state = _state(shoald, "eater")
    assert state["OOMKilled"] is True
    assert state["ExitCode"] == 137
    events = shoald.docker(
        "events",
        "--since",
        "10m",
        "--until",
        f"{time.time():.9f}",
        "--filter",
        "container=eater",
        "--format",
        "{{.Action}}",
    )
    assert "oom" in events.split()
    shoald.call_api("/containers/eater", "DELETE")


def test_oom_kill_of_child_is_reported_while_container_keeps_running(shoald: Daemon) -> None:
    script = "sh -c 'x=a; while true; do x=$x$x; done'; sleep 1000"
    limits = ("--memory", "16m", "--memory-swap", "16m")
    shoald.docker("run", "-d", "--name", "parent", *limits, "busybox", "sh", "-c", script)
    until(lambda: _state(shoald, "parent")["OOMKilled"], "the OOM kill is reported")
    assert _state(shoald, "parent")["Running"] is True
    shoald.remove_containers("parent")
    events = shoald.docker(
        "events", "--since", "10m", "--until", f"{time.time():.9f}", "--filter", "container=parent", "--format", "{{.Action}}"
    )  # fmt: skip
    assert events.split().count("oom") == 1


def test_a_fork_bomb_stops_at_its_pids_limit(shoald: Daemon) -> None:
    bomb = "sh -c 'while true; do sleep 1000 & done'; read forever"
    shoald.docker("create", "--name", "forks", "-i", "--pids-limit", "10", "busybox", "sh", "-c", bomb)
    shoald.docker("start", "forks")
    until(lambda: "can't fork" in shoald.docker_result("logs", "forks").stderr, "the limit is reached")
    assert 5 < len(shoald.docker("top", "forks").splitlines()) <= 11
    assert shoald.curl("/_ping") == "OK"
    shoald.remove_containers("forks")


def _size(path: Path) -> int:
    """Return the file's size, or 0 if it was just rotated away."""
    try:
        return path.stat().st_size if path.is_file() else 0
    except FileNotFoundError:
        return 0


def test_log_rotation_bounds_a_log_flood(shoald: Daemon) -> None:
    options = ("--log-opt", "max-size=1m", "--log-opt", "max-file=2")
    shoald.docker(
        "run", "-d", "--name", "flood", *options, "busybox", "sh", "-c", "yes 0123456789012345678901234567890123456789"
    )

    directory = shoald.root / "containers" / shoald.call_api("/containers/flood/json")["Id"]

    def size() -> int:
        return sum(map(_size, directory.rglob("*log*")))

    until(lambda: size() > 1 << 20, "the first file is full")
    last = shoald.docker("logs", "--tail", "3", "flood").splitlines()
    assert last[:2] == ["0123456789" * 4] * 2  # the third line may be incomplete
    shoald.docker("kill", "flood")
    assert size() < 6 << 20
    assert shoald.curl("/_ping") == "OK"
    shoald.call_api("/containers/flood", "DELETE")


def test_200_containers_get_unique_addresses_and_leak_nothing(shoald: Daemon) -> None:
    until(lambda: '"br-' in shoald.snapshot().nft, "the worker has set up the ingress network")
    before = shoald.snapshot()

    with ThreadPoolExecutor(20) as pool:
        ids = list(pool.map(lambda number: shoald.launch(f"many-{number}", "sleep", "1000"), range(200)))
        assert len(set(ids)) == 200
        running = shoald.docker("ps", "-q", "--no-trunc", "--filter", "name=many-").split()
        assert set(running) == set(ids)
        addresses = {
            c["NetworkSettings"]["Networks"]["bridge"]["IPAddress"] for c in json.loads(shoald.docker("inspect", *ids))
        }
        assert len(addresses) == 200
        list(pool.map(shoald.remove_containers, ids))
    until(lambda: not before.differences(shoald.snapshot()), lambda: before.differences(shoald.snapshot()))


@pytest.fixture
def small_disk_daemon(tmp_path: Path) -> Iterator[Daemon]:
    """Yield a daemon whose root directory is a 48 MB ext4 file system."""
    with daemon(start=False) as node:
        image = node.directory / "disk.img"
        with open(image, "wb") as file:
            file.truncate(48 << 20)
        run("mkfs.ext4", "-q", "-m", "0", str(image))
        node.root.mkdir()
        run("mount", "-o", "loop", str(image), str(node.root))
        node.start()
        node.docker("load", "-i", str(busybox_archive()))
        yield node


def _fill_disk(path: Path) -> None:
    with open(path, "wb", buffering=0) as file:
        while True:
            file.write(b"\0" * 4096)


def test_daemon_survives_a_full_disk(small_disk_daemon: Daemon) -> None:
    small_disk_daemon.docker(
        "run", "-d", "--name", "before", "busybox", "sh", "-c", "while true; do date; sleep 0.1; done"
    )
    filler = small_disk_daemon.root / "filler"
    with pytest.raises(OSError, match="No space left"):
        _fill_disk(filler)
    failed = [small_disk_daemon.docker_result("create", "--name", f"no-{n}", "busybox", "true") for n in range(3)]
    big = small_disk_daemon.directory / "big.tar"
    big.write_bytes(archive([layer({"noise": os.urandom(4 << 20)})], ["big:latest"]))
    failed += [small_disk_daemon.docker_result("load", "-i", str(big))]
    assert all(result.returncode != 0 for result in failed)
    assert all("no space left" in result.stderr.lower() for result in failed), [d.stderr for d in failed]
    assert "`shoal status` names what fills the disk" in failed[0].stderr
    assert small_disk_daemon.docker("ps", "--format", "{{.Names}}").split() == ["before"]
    assert small_disk_daemon.docker("images", "--format", "{{.Repository}}:{{.Tag}}").split() == ["busybox:latest"]

    filler.unlink()
    assert small_disk_daemon.docker("run", "--rm", "busybox", "echo", "again").strip() == "again"
    small_disk_daemon.kill()
    small_disk_daemon.start()
    assert small_disk_daemon.docker("ps", "-a", "--format", "{{.Names}}").split() == ["before"]
    small_disk_daemon.remove_containers("before")


def test_state_changes_on_full_disk_are_recovered_after_crash(small_disk_daemon: Daemon) -> None:
    """Neither the exit of one container nor the start of the other could be persisted."""
    small_disk_daemon.docker("run", "-d", "--name", "ends", "busybox", "sleep", "1000")
    small_disk_daemon.docker("run", "-d", "--name", "begins", "busybox", "sleep", "1000")
    small_disk_daemon.docker("kill", "begins")  # only its first start needs space, for overlayfs
    filler = small_disk_daemon.root / "filler"
    with pytest.raises(OSError, match="No space left"):
        _fill_disk(filler)
    small_disk_daemon.docker("kill", "ends")
    small_disk_daemon.docker("start", "begins")
    pid = _state(small_disk_daemon, "begins")["Pid"]
    small_disk_daemon.kill()
    small_disk_daemon.start(wait=False)
    assert small_disk_daemon.process is not None
    assert small_disk_daemon.process.wait(30) == 1
    assert "free some space and start the daemon again" in small_disk_daemon.tail(1)
    filler.unlink()
    small_disk_daemon.start()
    assert _state(small_disk_daemon, "ends")["Status"] == "exited"
    after = _state(small_disk_daemon, "begins")
    assert (after["Status"], after["Pid"]) == ("running", pid)
    small_disk_daemon.docker("rm", "-f", "ends", "begins", timeout=30)
