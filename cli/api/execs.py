"""Retrieves the exit code of an exec."""

from __future__ import annotations

import time

from cli.api.client import DaemonClient
from cli.api.urls import object_path

EXEC_EXIT_TIMEOUT = 2.0  # seconds


def wait_exec_exit_code(client: DaemonClient, exec_id: str) -> int:
    """Return an exec's exit code, polling briefly because its streams can close before the daemon records the exit."""
    deadline = time.monotonic() + EXEC_EXIT_TIMEOUT
    while True:
        state = client.get(object_path("exec", exec_id, "json"))
        if not state.get("Running") or time.monotonic() > deadline:
            return int(state.get("ExitCode") or 0)
        time.sleep(0.01)
