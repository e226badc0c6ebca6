"""Programs that backups need beside the daemon: found, run, and ended with who waits for them."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager, suppress
from typing import BinaryIO

from common import needs
from common.errors import NoSpace, ShoalError, Unavailable

_STDERR_TAIL_SIZE = 2000  # bytes of a program's complaint
_MAX_LINE_SIZE = 1 << 24  # bytes of one of its lines
_INTERRUPT_TIMEOUT = 2.0  # seconds that an interrupted program has to end
_NO_SPACE_MESSAGE = "no space left on device"


def require_tools(*names: str) -> None:
    """Raises Unavailable, which says how to install what is missing."""
    if lacking := [need for need in needs.REQUIREMENTS if need.name in names and shutil.which(need.name) is None]:
        missing = " and ".join(need.name for need in lacking)
        command = " ".join(needs.install_command(lacking))
        raise Unavailable(
            f"this node lacks {missing}, which backups of volumes need: "
            + (f"run `{command}`" if command else "install what is missing")
        )


def create_stderr_file() -> BinaryIO:
    """A file in memory for what a program complains of: a pipe that nobody reads meanwhile would stop it."""
    return os.fdopen(os.memfd_create("complaints"), "w+b")


def read_stderr_tail(file: BinaryIO) -> str:
    """The end of it."""
    file.seek(max(0, file.seek(0, os.SEEK_END) - _STDERR_TAIL_SIZE))
    return file.read().decode(errors="replace").strip()


@asynccontextmanager
async def spawn_process(*command: str, env: Mapping[str, str], complaints: int) -> AsyncIterator[Process]:
    """The program with its output as a pipe, and its complaints in a file; it ends with the block."""
    process = await asyncio.create_subprocess_exec(
        *command, stdin=DEVNULL, stdout=PIPE, stderr=complaints, env={**os.environ, **env}, limit=_MAX_LINE_SIZE
    )
    try:
        yield process
    finally:
        if process.returncode is None:
            await _terminate(process)


def interrupt_process(process: Process) -> None:
    """restic then takes its lock away. It is killed where that takes long."""
    _send_signal(process, signal.SIGINT)
    asyncio.get_running_loop().call_later(_INTERRUPT_TIMEOUT, _send_signal, process, signal.SIGKILL)


def _send_signal(process: Process, number: signal.Signals) -> None:
    with suppress(ProcessLookupError):
        process.send_signal(number)


async def _terminate(process: Process) -> None:
    _send_signal(process, signal.SIGINT)
    try:
        async with asyncio.timeout(_INTERRUPT_TIMEOUT):
            await process.communicate()
    except TimeoutError:
        with suppress(ProcessLookupError):
            process.kill()
        await process.communicate()


async def run_command(*command: str, fine: Collection[int] = (0,)) -> bytes:
    """Its standard output. Raises ShoalError with what it complains of where its exit code is not `fine`.

    It ends with the daemon, whose next start removes what it was writing.
    """
    with create_stderr_file() as file:
        async with spawn_process(
            "setpriv", "--pdeathsig", "KILL", *command, env={"LC_ALL": "C"}, complaints=file.fileno()
        ) as process:
            output, _ = await process.communicate()
        said = read_stderr_tail(file)
    if process.returncode not in fine:
        if _NO_SPACE_MESSAGE in said.lower():
            raise NoSpace(
                "the disk has no room for a copy of the volume: a backup needs as much free space as the volume"
            )
        raise ShoalError(f"{command[0]} failed with exit code {process.returncode}: {said}")
    return output
