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
from worker.images.jobs import child_environment, result

_LINE_LIMIT = 16 << 20  # bytes of an answer
_FRAME = 1 << 18
_KEPT = 60.0  # seconds


class Spare:
    """One idle process kept from a build for the next one, for a while: most of a small job is the start of its process."""

    def __init__(self) -> None:
        self._process: Process | None = None
        self._end: asyncio.TimerHandle | None = None

    def take(self) -> Process | None:
        process, self._process = self._process, None
        if self._end is not None:
            self._end.cancel()
        return process if process is not None and process.returncode is None else None

    def give(self, process: Process) -> bool:
        """False where there is one already."""
        if self._process is not None or process.returncode is not None:
            return False
        self._process = process
        self._end = asyncio.get_running_loop().call_later(_KEPT, self.close)
        return True

    def close(self) -> Process | None:
        """The process that ends now, if there is one."""
        if (process := self.take()) is not None:
            with suppress(ProcessLookupError):
                process.kill()
        return process

    async def end(self) -> None:
        """Before the event loop does, which has to hear of it."""
        if (process := self.close()) is not None:
            await process.wait()


class Helpers:
    """`async with Helpers(spare) as helpers: await helpers.run("copy", …)`. A job that is cancelled ends its process."""

    def __init__(self, spare: Spare) -> None:
        self._spare = spare
        self._idle: list[Process] = []
        self._all: list[Process] = []
        self._turns = asyncio.Semaphore(max(2, os.cpu_count() or 1))

    async def __aenter__(self) -> Helpers:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._idle and self._spare.give(self._idle[-1]):
            self._all.remove(self._idle[-1])
        for process in self._all:
            with suppress(ProcessLookupError):
                process.kill()
        for process in self._all:
            await process.wait()

    async def run(self, do: str, archive: AsyncIterator[bytes] | None = None, **job: Any) -> Any:
        """What the job answers. Raises the error that it tells of, or that `archive` raises."""
        async with self._helper() as process:
            assert process.stdin is not None
            process.stdin.write(json.dumps({"do": do, **job}).encode() + b"\n")
            if archive is not None:
                await self._feed(process, archive)
            line = await self._answer(process)
        return result(line)

    @asynccontextmanager
    async def _helper(self) -> AsyncIterator[Process]:
        async with self._turns:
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
        process = self._spare.take() or await asyncio.create_subprocess_exec(
            sys.executable, "-m", "worker.build.files.helper", json.dumps({"parent": os.getpid()}),
            stdin=PIPE, stdout=PIPE, limit=_LINE_LIMIT, env=child_environment(), cwd="/",
        )  # fmt: skip
        self._all.append(process)
        return process

    async def _feed(self, process: Process, archive: AsyncIterator[bytes]) -> None:
        """The archive in frames; a child that refuses it takes the rest and drops it."""
        assert process.stdin is not None
        async for chunk in archive:
            for start in range(0, len(chunk), _FRAME):
                frame = chunk[start : start + _FRAME]
                process.stdin.write(len(frame).to_bytes(4, "big") + frame)
            await process.stdin.drain()
        process.stdin.write(bytes(4))

    async def _answer(self, process: Process) -> bytes:
        assert process.stdout is not None
        line = await process.stdout.readline()
        if not line.endswith(b"\n"):
            raise ShoalError("the process that works on the build's files has ended: see the daemon's log")
        return line
