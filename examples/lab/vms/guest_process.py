"""Represents a process in a virtual machine, which can be reached only by running commands there."""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Callable

import msgspec

from examples.lab.processes import Process


class GuestProcess(Process, frozen=True):
    """A process whose `pid` is valid inside the machine. `command` wraps a command line to run there."""

    command: Callable[..., list[str]] = msgspec.field(default=lambda *words: list(words))

    def is_alive(self) -> bool:
        return self._kill(0) == 0

    def send_signal(self, number: signal.Signals) -> None:
        self._kill(number)

    def _kill(self, number: int) -> int:
        command = self.command("kill", f"-{int(number)}", str(self.pid))
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False).returncode
