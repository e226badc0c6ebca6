"""Tests that containers outlast a full file system under the daemon's --state, which is usually /run."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.wait import until

PAGE_SIZE = os.sysconf("SC_PAGE_SIZE")
SLEEP = "busybox", "sleep", "1000"


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon(start=False) as shoald:
        shoald.state.mkdir()
        run("mount", "-t", "tmpfs", "-o", "size=4m", "tmpfs", str(shoald.state))
        try:
            shoald.start()
            shoald.docker("load", "-i", str(busybox_archive()))
            yield shoald
        finally:
            shoald.remove_all_containers()
            shoald.stop()
            run("umount", "--lazy", str(shoald.state))


def fill(ballast: Path) -> None:
    with suppress(OSError), ballast.open("ab", buffering=0) as file:
        file.write(bytes(4 << 20))


@contextmanager
def full_state_directory(shoald: Daemon, free_pages: int = 0) -> Iterator[Path]:
    ballast = shoald.state / "ballast"
    fill(ballast)
    os.truncate(ballast, ballast.stat().st_size - free_pages * PAGE_SIZE)
    try:
        yield ballast
    finally:
        ballast.unlink()


def read_state(shoald: Daemon, name: str) -> dict[str, Any]:
    return shoald.call_api(f"/containers/{name}/json")["State"]


def test_probes_that_cannot_run_do_not_count_and_checks_continue(shoald: Daemon) -> None:
    check = "--health-cmd", "test ! -e /sick", "--health-interval", "50ms", "--health-retries", "1"
    shoald.docker("run", "-d", "--name", "probed", *check, *SLEEP)
    until(lambda: read_state(shoald, "probed")["Health"]["Status"] == "healthy", "the container is healthy")
    probes: dict[str, int] = {}  # exit codes by start time

    def count_probes() -> int:
        health = read_state(shoald, "probed")["Health"]
        assert (health["Status"], health["FailingStreak"]) == ("healthy", 0), health
        probes.update({result["Start"]: result["ExitCode"] for result in health["Log"]})
        return len(probes)

    # Each file of a probe takes one page, so it fails at another step each time.
    for free_pages in range(5):
        with full_state_directory(shoald, free_pages):
            target = count_probes() + 3
            until(lambda target=target: count_probes() >= target, f"probes continue with {free_pages} free pages")
    assert -1 in probes.values()

    shoald.docker("exec", "probed", "touch", "/sick")
    until(lambda: read_state(shoald, "probed")["Health"]["Status"] == "unhealthy", "the failure is noticed")
    shoald.remove_containers("probed")


def test_missing_probe_command_makes_the_container_unhealthy(shoald: Daemon) -> None:
    check = {"Test": ["CMD", "missing"], "Interval": 50_000_000, "Retries": 1}
    body = {"Image": "busybox", "Cmd": SLEEP[1:], "Healthcheck": check}
    shoald.call_api("/containers/create", "POST", body=body, name="misconfigured")
    shoald.call_api("/containers/misconfigured/start", "POST")
    until(lambda: read_state(shoald, "misconfigured")["Health"]["Status"] == "unhealthy", "the container is unhealthy")
    shoald.remove_containers("misconfigured")


def test_container_that_exits_meanwhile_is_restarted(shoald: Daemon) -> None:
    shoald.docker("run", "-d", "--name", "crashing", "--restart", "always", *SLEEP)

    def has_failed_to_restart(ballast: Path) -> bool:
        fill(ballast)  # an exit frees enough space for the next start
        state = read_state(shoald, "crashing")
        if state["Pid"]:
            with suppress(ProcessLookupError):
                os.kill(state["Pid"], signal.SIGKILL)
        return bool(state["Error"])

    with full_state_directory(shoald) as ballast:
        until(lambda: has_failed_to_restart(ballast), "a restart has failed")

    until(lambda: read_state(shoald, "crashing")["Pid"], "the container runs again")
