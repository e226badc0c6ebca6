"""Retrieves the exit code of an exec."""

from __future__ import annotations

import time

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.urls import object_path

EXEC_EXIT_TIMEOUT = 2.0  # seconds


def wait_exec_exit_code(client: DaemonClient, exec_id: str) -> int:
    """Return an exec's exit code, polling briefly because its streams can close before the daemon records the exit.

    Raises CliError if the exec is still running then, because its streams were cut.
    """
    deadline = time.monotonic() + EXEC_EXIT_TIMEOUT
    while True:
        state = client.get(object_path("exec", exec_id, "json"))
        if not state.get("Running"):
            return int(state.get("ExitCode") or 0)
        if time.monotonic() > deadline:
            raise CliError("lost connection to the command, which is still running: its output is incomplete")
        time.sleep(0.01)
