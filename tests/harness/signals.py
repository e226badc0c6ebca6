"""Pauses a process, to simulate a server that hangs."""

import signal

from examples.lab.processes import Process
from tests.harness.wait import until


def pause_process(pid: int) -> None:
    """Send SIGSTOP and wait for its effect. Other threads keep serving until the main thread is scheduled and stops them."""
    process = Process.from_pid(pid)
    assert process is not None, f"process {pid} has exited"
    process.send_signal(signal.SIGSTOP)
    until(process.is_stopped, f"process {pid} is stopped")
