"""Copies a volume's directory in a child process that can be stopped at any time."""

from __future__ import annotations

import asyncio
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Callable
from pathlib import Path

from common.errors import ShoalError
from common.host.child_process import kill_process

CHECK_INTERVAL = 0.05  # seconds


async def copy_directory(source: Path, target: Path, check: Callable[[], None]) -> None:
    """Copy the contents and attributes of `source` to `target`, as reflinks if possible. Raises ShoalError.

    `check` is called regularly, and stops the copy by raising. The copy also stops if this process is killed.
    """
    command = ("setpriv", "--pdeathsig", "KILL", "cp", "-a", "--reflink=auto", "--", f"{source}/.", f"{target}/")
    process = await asyncio.create_subprocess_exec(*command, stdin=DEVNULL, stdout=DEVNULL, stderr=PIPE)
    output = asyncio.create_task(process.communicate(), name="copy a volume")
    try:
        while not output.done():
            check()
            await asyncio.wait([output], timeout=CHECK_INTERVAL)
    finally:
        kill_process(process)
        _, errors = await output
    if process.returncode:
        reason = errors.decode(errors="replace").partition("\n")[0] or f"cp exited with status {process.returncode}"
        raise ShoalError(f"failed to copy {source}: {reason}")
