"""Runs the external tools that backups need, and terminates them when the caller is canceled."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager, suppress
from typing import BinaryIO

from common.errors import ShoalError, Unavailable
from common.host import requirements
from common.host.oom import mark_expendable
from common.host.process_activity import watch_process_activity

_STDERR_TAIL_SIZE = 2000  # bytes
_MAX_LINE_SIZE = 1 << 24  # bytes
_INTERRUPT_TIMEOUT = 2.0  # seconds between SIGINT and SIGKILL


def require_backup_tools(*names: str) -> None:
    """Raise Unavailable, with installation instructions, if any of these tools is missing."""
    if absent := [tool for tool in requirements.REQUIREMENTS if tool.name in names and shutil.which(tool.name) is None]:
        missing = " and ".join(tool.name for tool in absent)
        raise Unavailable(
            f"volume backups require {missing} on this node: {requirements.describe_installation(absent)}"
        )


def create_stderr_file() -> BinaryIO:
    """Return an in-memory file for a process's stderr. A pipe would block the process once it filled up."""
    return os.fdopen(os.memfd_create("stderr"), "w+b")


def read_stderr_tail(file: BinaryIO) -> str:
    """Return the end of the file, without moving the offset that a running process writes at."""
    offset = max(0, os.fstat(file.fileno()).st_size - _STDERR_TAIL_SIZE)
    return os.pread(file.fileno(), _STDERR_TAIL_SIZE, offset).decode(errors="replace").strip()


@asynccontextmanager
async def spawn_process(
    *command: str, env: Mapping[str, str], stderr_fd: int | None, stdin: int = DEVNULL
) -> AsyncIterator[Process]:
    """Run a command with stdout piped, and terminate it when the block exits."""
    process = await asyncio.create_subprocess_exec(
        *command, stdin=stdin, stdout=PIPE, stderr=stderr_fd, env={**os.environ, **env}, limit=_MAX_LINE_SIZE
    )
    mark_expendable(process.pid)
    try:
        yield process
    finally:
        if process.returncode is None:
            await _terminate(process)


def interrupt_process(process: Process) -> None:
    """Send SIGINT, so that restic releases its lock, and SIGKILL after a timeout."""
    _send_signal(process, signal.SIGINT)
    asyncio.get_running_loop().call_later(_INTERRUPT_TIMEOUT, _send_signal, process, signal.SIGKILL)


def kill_process(process: Process) -> None:
    _send_signal(process, signal.SIGKILL)


def _send_signal(process: Process, signum: signal.Signals) -> None:
    with suppress(ProcessLookupError):
        process.send_signal(signum)


async def _terminate(process: Process) -> None:
    _send_signal(process, signal.SIGINT)
    try:
        async with asyncio.timeout(_INTERRUPT_TIMEOUT):
            await process.communicate()
    except TimeoutError:
        with suppress(ProcessLookupError):
            process.kill()
        await process.communicate()


async def run_command(*command: str, ok_codes: Collection[int] = (0,)) -> bytes:
    """Run a command and return its stdout. Raises ShoalError with its stderr if the exit code is not in `ok_codes`.
    The process is killed if the daemon exits. On restart, the daemon removes any partial output.
    """
    with create_stderr_file() as file:
        async with spawn_process(
            "setpriv", "--pdeathsig", "KILL", *command, env={"LC_ALL": "C"}, stderr_fd=file.fileno()
        ) as process:
            with watch_process_activity(process.pid):
                output, _ = await process.communicate()
        stderr = read_stderr_tail(file)
    if process.returncode not in ok_codes:
        raise ShoalError(f"{command[0]} failed with exit code {process.returncode}: {stderr}")
    return output
