"""Tests the fencing watchdog as a separate process with real cgroups: it kills their processes at the deadline."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from common.fs.durable import write_file_atomically
from tests.harness.wait import until
from worker.host.detached import start_detached_process
from worker.runtime.cgroups import Cgroup
from worker.storage.fencing.deadline_file import (
    DEADLINE_FILE,
    FENCED_MARKER,
    SUSPENDED_MARKER,
    FencingDeadline,
    encode_fencing_deadlines,
    write_lease_start_times,
)
from worker.storage.fencing.guard import WAKE_FIFO
from worker.storage.fencing.lease import seconds_since_boot

pytestmark = pytest.mark.cgroup_v2

FAR_DEADLINE = 3600.0
_SURVIVE_SIGTERM_SCRIPT = (
    "trap 'echo heard >>$0' TERM; (sleep 3600 & wait) & echo ready >$0; while :; do sleep 0.05; done"
)


class FakeContainer:
    """A process that survives SIGTERM and has a child, in its own cgroup."""

    def __init__(self, folder: Path) -> None:
        self.output_file = folder / "said"
        self._pid_file = folder / "pid"
        self.group = Cgroup(f"/shoal-test-{os.urandom(4).hex()}")
        controller_dirs = {self.group.controller_dir("pids"), self.group.controller_dir("freezer")}
        for controller_dir in controller_dirs:
            controller_dir.mkdir()
        joins = "; ".join(f"echo $$ >{controller_dir}/cgroup.procs" for controller_dir in controller_dirs)
        self.process = subprocess.Popen(["sh", "-c", f"{joins}; {_SURVIVE_SIGTERM_SCRIPT}", str(self.output_file)])
        self._pid_file.write_text(str(self.process.pid))
        until(lambda: _read_or_empty(self.output_file) == b"ready\n", "the process handles SIGTERM")
        until(lambda: len(self.group.pids()) > 2, "the process and its child are running")

    def make_deadline(self, stop_after: float, kill_after: float) -> FencingDeadline:
        freezer = str(self.group.thaw_file_and_value[0])
        return FencingDeadline(
            stop_after, kill_after, signal.SIGTERM, str(self._pid_file), str(self.group.controller_dir("pids")), freezer
        )

    def remove(self) -> None:
        for pid in self.group.pids():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.process.wait()
        until(self.group.try_remove, "the cgroup is removed")


@pytest.fixture
def container(tmp_path: Path) -> Iterator[FakeContainer]:
    fake = FakeContainer(tmp_path)
    try:
        yield fake
    finally:
        fake.remove()


def watchdog_pids(directory: Path) -> list[int]:
    """Return the PIDs of the watchdogs that monitor `directory`."""
    cmdline = b"worker.storage.fencing.guard\0" + str(directory).encode() + b"\0"
    return [int(path.parent.name) for path in Path("/proc").glob("[0-9]*/cmdline") if cmdline in _read_or_empty(path)]


def _read_or_empty(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:
        return b""


def lowest_oom_score_adj() -> str:
    """Return the lowest `oom_score_adj` that this machine allows a process to set."""
    script = "echo -1000 >/proc/self/oom_score_adj; cat /proc/self/oom_score_adj"
    return subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=True).stdout


def start_watchdog(directory: Path, since: float, *deadlines: FencingDeadline) -> int:
    """Start a watchdog as the daemon does, and return its PID."""
    write_file_atomically(
        directory / DEADLINE_FILE, encode_fencing_deadlines([since] * len(deadlines), deadlines), durable=False
    )
    if not (directory / WAKE_FIFO).exists():
        os.mkfifo(directory / WAKE_FIFO)
    start_detached_process("worker.storage.fencing.guard", str(directory), directory / "log")
    (pid,) = until(lambda: watchdog_pids(directory), "the watchdog is running")  # type: ignore[misc]
    return int(pid)


def test_watchdog_signals_then_kills_a_frozen_container(tmp_path: Path, container: FakeContainer) -> None:
    container.group.freeze()
    start_watchdog(tmp_path, seconds_since_boot(), container.make_deadline(0.1, 3.0))
    until(lambda: "heard" in container.output_file.read_text(), "the frozen process received the signal")
    assert container.process.poll() is None
    container.group.freeze()
    until(lambda: not container.group.pids(), "all processes in the cgroup are dead")
    assert (tmp_path / FENCED_MARKER).exists(), "the marker records that the container was fenced"
    until(lambda: not watchdog_pids(tmp_path), "the watchdog exits when no deadlines remain")
    assert (tmp_path / "log").read_text() == ""


def test_watchdog_kills_a_container_suspended_without_epochs(tmp_path: Path, container: FakeContainer) -> None:
    (tmp_path / SUSPENDED_MARKER).touch()
    container.group.freeze()
    start_watchdog(tmp_path, seconds_since_boot(), container.make_deadline(0.1, 3.0))
    until(lambda: not container.group.pids(), "all processes in the cgroup are dead")
    assert container.output_file.read_text() == "ready\n"
    until(lambda: not watchdog_pids(tmp_path), "the watchdog exits")


def test_watchdog_is_detached_small_and_rereads_deadlines_when_woken(tmp_path: Path, container: FakeContainer) -> None:
    pid = start_watchdog(tmp_path, seconds_since_boot(), container.make_deadline(FAR_DEADLINE, FAR_DEADLINE))
    until(lambda: os.getsid(pid) == pid, "the watchdog has its own session, so it outlives its parent")
    oom_score_adj = Path(f"/proc/{pid}/oom_score_adj")
    lowest = lowest_oom_score_adj()
    until(lambda: oom_score_adj.read_text() == lowest, "the watchdog has the lowest allowed oom_score_adj")
    memory = next(line for line in Path(f"/proc/{pid}/status").read_text().splitlines() if "RssAnon" in line)
    assert int(memory.split()[1]) < 8000, f"kB, with Python {sys.version}"
    assert container.process.poll() is None
    write_lease_start_times(tmp_path, [seconds_since_boot() - 2 * FAR_DEADLINE])
    (tmp_path / WAKE_FIFO).write_bytes(b"!")
    until(lambda: not container.group.pids(), "the watchdog rereads the deadlines immediately when woken")
