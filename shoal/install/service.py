"""Restarts shoald.service, and reports why it does not start."""

from __future__ import annotations

import subprocess
import sys
import time

from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.api.errors import CliError
from common.errors import ShoalError
from common.settings import DaemonSettings

UNIT = "shoald.service"
START_TIMEOUT = 60.0  # seconds
POLL_INTERVAL = 0.2  # seconds
_PING_TIMEOUT = 5.0  # seconds
_CRASH_LOOP_RESTARTS = 2  # one exit may have a transient cause
_LOG_LINES = 8  # with the error's first line, they fit in the part of the output that host.sh shows


def restart_service() -> None:
    """Raise ShoalError with the daemon's error if systemd cannot start it."""
    _run("systemctl", "reset-failed", UNIT)  # systemd refuses to start a unit that has crashed repeatedly
    result = _run("systemctl", "restart", UNIT)
    if result.returncode:
        sys.stderr.write(result.stderr)
        raise ShoalError(f"`systemctl restart {UNIT}` failed with exit code {result.returncode}. {_describe_log()}")


def wait_for_daemon(settings: DaemonSettings) -> None:
    """Wait until the restarted daemon responds. Raises ShoalError with its error as soon as it has exited repeatedly.

    A timeout is no failure: the daemon may have much to recover, or its unit may give it another socket.
    """
    deadline = time.monotonic() + START_TIMEOUT
    while not _is_responding(settings):
        if _count_restarts() >= _CRASH_LOOP_RESTARTS:
            raise ShoalError(f"the daemon exits as it starts. {_describe_log()}")
        if time.monotonic() >= deadline:
            sys.stdout.write(f"Warning: shoald does not respond on {settings.socket} yet: see `journalctl -u shoald`\n")
            return
        time.sleep(POLL_INTERVAL)


def connect_to_daemon(settings: DaemonSettings, timeout: float) -> DaemonClient:
    return DaemonClient(Endpoint(f"unix://{settings.socket}", path=str(settings.socket)), timeout=timeout)


def _is_responding(settings: DaemonSettings) -> bool:
    try:
        connect_to_daemon(settings, _PING_TIMEOUT).get("/version")
    except CliError:
        return False
    return True


def _count_restarts() -> int:
    """Return how often systemd has restarted the daemon since `reset-failed`."""
    count = _run("systemctl", "show", "--property=NRestarts", "--value", UNIT).stdout.strip()
    return int(count) if count.isdecimal() else 0


def _describe_log() -> str:
    """Return the end of the daemon's log, without systemd's own messages about each restart."""
    log = _run("journalctl", "--identifier=shoald", f"--lines={_LOG_LINES}", "--output=cat", "--no-pager").stdout
    lines = dict.fromkeys(log.splitlines()[-_LOG_LINES:])  # each attempt repeats the error
    if not lines:
        return "See `systemctl status shoald`."
    return "\n  ".join(["`journalctl -u shoald` ends with:", *lines])


def _run(*command: str) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", check=False
        )
    except OSError as error:
        raise ShoalError(f"failed to run {command[0]}: {error.strerror}") from None
