"""The daemon's side of a build's child processes (worker/build/files/helper.py): as many as work at the same time, and few."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from common.errors import ShoalError
from worker.images.jobs import child_environment, parse_job_result

_LINE_LIMIT = 16 << 20  # bytes of an answer
_FRAME_SIZE = 1 << 18
_IDLE_TIMEOUT = 60.0  # seconds


class WarmHelper:
    """One idle process kept from a build for the next one, for a while: most of a small job is the start of its process."""

    def __init__(self) -> None:
        self._process: Process | None = None
        self._idle_timer: asyncio.TimerHandle | None = None

    def acquire(self) -> Process | None:
        process, self._process = self._process, None
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        return process if process is not None and process.returncode is None else None

    def offer(self, process: Process) -> bool:
        """False where there is one already."""
        if self._process is not None or process.returncode is not None:
            return False
        self._process = process
        self._idle_timer = asyncio.get_running_loop().call_later(_IDLE_TIMEOUT, self.close)
        return True

    def close(self) -> Process | None:
        """The process that ends now, if there is one."""
        if (process := self.acquire()) is not None:
            with suppress(ProcessLookupError):
                process.kill()
        return process

    async def aclose(self) -> None:
        """Before the event loop does, which has to hear of it."""
        if (process := self.close()) is not None:
            await process.wait()


class HelperPool:
    """`async with Helpers(spare) as helpers: await helpers.run("copy", …)`. A job that is cancelled ends its process."""

    def __init__(self, spare: WarmHelper) -> None:
        self._warm_helper = spare
        self._idle: list[Process] = []
        self._processes: list[Process] = []
        self._semaphore = asyncio.Semaphore(max(2, os.cpu_count() or 1))

    async def __aenter__(self) -> HelperPool:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._idle and self._warm_helper.offer(self._idle[-1]):
            self._processes.remove(self._idle[-1])
        for process in self._processes:
            with suppress(ProcessLookupError):
                process.kill()
        for process in self._processes:
            await process.wait()

    async def run(self, do: str, archive: AsyncIterator[bytes] | None = None, **job: Any) -> Any:
        """What the job answers. Raises the error that it tells of, or that `archive` raises."""
        async with self._acquire_process() as process:
            assert process.stdin is not None
            process.stdin.write(json.dumps({"do": do, **job}).encode() + b"\n")
            if archive is not None:
                await self._send_archive(process, archive)
            line = await self._read_response(process)
        return parse_job_result(line)

    @asynccontextmanager
    async def _acquire_process(self) -> AsyncIterator[Process]:
        async with self._semaphore:
            process = self._idle.pop() if self._idle else await self._start()
            try:
                yield process
            except BaseException:
                with suppress(ProcessLookupError):
                    process.kill()  # half a job may be under way in it
                raise
            self._idle.append(process)

    async def _start(self) -> Process:
        """Not before a job needs it: a build from the cache may have none."""
        process = self._warm_helper.acquire() or await asyncio.create_subprocess_exec(
            sys.executable, "-m", "worker.build.files.helper", json.dumps({"parent": os.getpid()}),
            stdin=PIPE, stdout=PIPE, limit=_LINE_LIMIT, env=child_environment(), cwd="/",
        )  # fmt: skip
        self._processes.append(process)
        return process

    async def _send_archive(self, process: Process, archive: AsyncIterator[bytes]) -> None:
        """The archive in frames; a child that refuses it takes the rest and drops it."""
        assert process.stdin is not None
        async for chunk in archive:
            for start in range(0, len(chunk), _FRAME_SIZE):
                frame = chunk[start : start + _FRAME_SIZE]
                process.stdin.write(len(frame).to_bytes(4, "big") + frame)
            await process.stdin.drain()
        process.stdin.write(bytes(4))

    async def _read_response(self, process: Process) -> bytes:
        assert process.stdout is not None
        line = await process.stdout.readline()
        if not line.endswith(b"\n"):
            raise ShoalError("the process that works on the build's files has ended: see the daemon's log")
        return line
