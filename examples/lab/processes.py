"""Tracks the lab's processes by pid and start time, so that a reused pid is never mistaken for the old process."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import msgspec

from common.fs.durable import write_file_atomically
from examples.lab.layout import LabError

_MAX_POLL_INTERVAL = 0.25  # seconds


class Process(msgspec.Struct, frozen=True):
    """A process, identified in the machine's own PID namespace."""

    pid: int
    started: int  # clock ticks since boot

    @classmethod
    def from_pid(cls, pid: int) -> Process | None:
        """Return the process that currently has this pid, or None if there is none or it has exited."""
        try:
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        except OSError:
            return None
        has_exited = fields[0] in "ZX" and int(fields[17]) <= 1  # its other threads keep its files open
        return None if has_exited else cls(pid, int(fields[19]))

    @classmethod
    def load(cls, path: Path) -> Process | None:
        """Return the process saved at `path`, or None if the file is missing or the process has exited."""
        try:
            saved = msgspec.json.decode(path.read_bytes(), type=Process)
        except FileNotFoundError:
            return None
        return saved if saved.is_alive() else None

    def save(self, path: Path) -> None:
        write_file_atomically(path, msgspec.json.encode(self), durable=False)

    def is_alive(self) -> bool:
        return Process.from_pid(self.pid) == self

    def is_stopped(self) -> bool:
        try:
            return "\nState:\tT" in Path(f"/proc/{self.pid}/status").read_text()
        except OSError:
            return False

    def send_signal(self, number: signal.Signals) -> None:
        if self.is_alive():
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def cmdline(self) -> list[str]:
        """Return the command line, or [] if the process has exited."""
        try:
            return Path(f"/proc/{self.pid}/cmdline").read_bytes().decode(errors="replace").split("\0")[:-1]
        except OSError:
            return []

    def namespace_inode(self, kind: str) -> int:
        """Return the inode number of a namespace: net, pid, mnt, uts, ipc or cgroup."""
        return os.stat(f"/proc/{self.pid}/ns/{kind}").st_ino


def run(*command: str, stdin: str | None = None, timeout: float = 120) -> str:
    """Run a command and return its stdout. Raises LabError with its output on failure."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, input=stdin, timeout=timeout, check=False)
    except subprocess.TimeoutExpired:
        raise LabError(f"command timed out after {timeout:.0f}s: {' '.join(command)}") from None
    if done.returncode:
        output = (done.stderr or done.stdout).strip()
        raise LabError(f"command failed with exit code {done.returncode}: {' '.join(command)}\n{output}")
    return done.stdout


def read_log_tail(log: Path, lines: int) -> str:
    """Return the last lines of a process's log, or "" if it does not exist yet."""
    if not log.exists():
        return ""
    text = log.read_text(errors="replace")
    return "\n".join(text.splitlines()[-lines:])


def wait_for_condition(
    condition: Callable[[], object], what: str, *, timeout: float = 30.0, every: float = 0.02
) -> None:
    """Wait until `condition` is true. Raises LabError naming `what` after `timeout` seconds, extended if the CPUs are overloaded."""
    began = asked = time.monotonic()
    while not condition():
        if (passed := time.monotonic() - began) > timeout * load_factor():
            raise LabError(f"timed out after {passed:.0f}s waiting until {what}")
        sleep_between_polls(asked, every)
        asked = time.monotonic()


def sleep_between_polls(asked: float, every: float) -> None:
    """Sleep before the next poll, longer if the last one, started at `asked`, was slow.

    Polling through a CLI is expensive and competes for CPU with the work being waited for.
    """
    time.sleep(max(every, min(4 * (time.monotonic() - asked), _MAX_POLL_INTERVAL)))


def load_factor() -> float:
    """Return the load average per CPU, at least 1, as a multiplier for timeouts."""
    return max(1.0, os.getloadavg()[0] / (os.cpu_count() or 1))
