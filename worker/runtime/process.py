"""Runs short-lived helper processes (the OCI runtime, ps) and waits for processes that are not our children.

Helpers are spawned with vfork and write to memfds, so no pipe can fill up, no thread waits, and the daemon's page tables are not
copied.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from io import FileIO
from pathlib import Path
from typing import NamedTuple

_IDLE_POLL_INTERVAL = 0.001  # seconds


class ProcessResult(NamedTuple):
    """Holds a process's exit code and output. As in subprocess, `code` is negative if a signal killed it."""

    code: int
    stdout: bytes
    stderr: bytes


def chown_pipes(pid: int, owner: tuple[int, int]) -> None:
    """Change the owner of a process's pipes, so that its user can reopen them by path (/dev/stdout)."""
    for path in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            if path.is_fifo():
                os.chown(path, *owner)


async def run_process(
    argv: Sequence[str],
    *,
    env: Mapping[str, str] | None = None,
    pass_fds: Sequence[int] = (),
    cwd: Path | None = None,
) -> ProcessResult:
    """Run `argv` to completion in a new session. Cancellation kills it."""
    with FileIO(os.memfd_create("out")) as out, FileIO(os.memfd_create("err")) as err:
        child = subprocess.Popen(  # noqa: ASYNC220 - vfork and exec: under 1 ms
            argv,
            env=env,
            cwd=cwd,
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=err,
            pass_fds=pass_fds,
            start_new_session=True,
        )
        try:
            await wait_for_exit(child.pid)
        except asyncio.CancelledError:
            os.killpg(child.pid, signal.SIGKILL)
            raise
        finally:
            code = child.wait()
        out.seek(0)
        err.seek(0)
        return ProcessResult(code, out.readall(), err.readall())


async def program_version(program: str) -> str:
    """Return the first line of `program --version`, or "" if it fails or prints nothing."""
    try:
        result = await run_process([program, "--version"])
    except OSError:
        return ""
    return "" if result.code else result.stdout.decode(errors="replace").partition("\n")[0]


async def wait_for_exit(pid: int) -> None:
    """Wait for any process, not only a child, to exit. Return immediately if it does not exist."""
    try:
        fd = os.pidfd_open(pid)
    except ProcessLookupError:
        return
    try:
        await wait_readable(fd)
    finally:
        os.close(fd)


async def wait_until_idle(pid: int) -> None:
    """Wait until a process sleeps or has exited. An event loop sleeps only after it has handled all pending events."""
    while not _is_idle(pid):  # noqa: ASYNC110 - the kernel has no notification for this
        await asyncio.sleep(_IDLE_POLL_INTERVAL)


def has_busy_thread(pids: Iterable[int]) -> bool:
    """Return whether any thread of these processes is neither asleep nor finished. This blocks."""
    for pid in pids:
        with suppress(FileNotFoundError, ProcessLookupError):
            threads = Path(f"/proc/{pid}/task").iterdir()
            if not all(_is_idle(int(thread.name)) for thread in threads):
                return True
    return False


def _is_idle(pid: int) -> bool:
    try:
        stat = Path(f"/proc/{pid}/stat").read_bytes()
    except (FileNotFoundError, ProcessLookupError):
        return True
    state = stat.rpartition(b")")[2].split()[0]
    return state in (b"S", b"Z")  # sleeping or zombie


def on_process_exit(pid: int | None, callback: Callable[[], None]) -> None:
    """Call `callback` once when the process exits; a `pid` of None means that it already has. Needs no asyncio task."""
    loop = asyncio.get_running_loop()
    try:
        fd = os.pidfd_open(pid) if pid is not None else -1
    except ProcessLookupError:
        fd = -1
    if fd < 0:
        loop.call_soon(callback)
        return

    def on_exit() -> None:
        loop.remove_reader(fd)
        os.close(fd)
        callback()

    loop.add_reader(fd, on_exit)


async def wait_readable(fd: int) -> None:
    loop = asyncio.get_running_loop()
    ready: asyncio.Future[None] = loop.create_future()
    loop.add_reader(fd, lambda: None if ready.done() else ready.set_result(None))
    try:
        await ready
    finally:
        loop.remove_reader(fd)


async def wait_writable(fd: int) -> None:
    loop = asyncio.get_running_loop()
    ready: asyncio.Future[None] = loop.create_future()
    loop.add_writer(fd, lambda: None if ready.done() else ready.set_result(None))
    try:
        await ready
    finally:
        loop.remove_writer(fd)
