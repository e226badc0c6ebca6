"""The daemon's side of the process that reads and writes volumes' files (child.py)."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from common.errors import ShoalError
from worker.images.jobs import child_environment, read_line, result

PARTS = "parts"
_LIMIT = 1 << 18


class Seen(NamedTuple):
    """What a pass found: see survey.Seen. `parts`: how many files of steps there are by now."""

    steps: int
    still: bool
    size: int
    seconds: float
    parts: int


class Look:
    """A process that looks through a volume, once for each `begin` and `end`. `part` is called with the number of each file of steps."""

    def __init__(self, process: Process, part: Callable[[int], None]) -> None:
        self._process = process
        self._part = part

    async def begin(self, new: Path, *, urgent: bool = False) -> None:
        """Return as soon as the volume may be written to again. `urgent`: nobody writes to it until then."""
        assert self._process.stdin is not None
        self._process.stdin.write(json.dumps({"new": str(new), "urgent": urgent}).encode() + b"\n")
        await self._answer("free")

    async def end(self) -> Seen:
        """Return once `new` is the list of what is there."""
        seen = Seen(**await self._answer("seen"))
        await self._answer("ok")
        return seen

    async def _answer(self, word: str) -> Any:
        while True:
            answer = await _answer(self._process)
            if "part" in answer:
                self._part(answer["part"])
            elif word in answer:
                return answer[word]
            else:
                result(json.dumps(answer).encode())


@asynccontextmanager
async def looking(
    folder: Path,
    known: Path | None,
    others: Sequence[Path],
    room: Path,
    key: bytes,
    part: Callable[[int], None],
    *,
    timeless: bool,
    awaited: bool = False,
) -> AsyncIterator[Look]:
    """See survey.Survey. `room`: an empty folder, which gets the files of steps in PARTS. Raises ShoalError, NoSpace."""
    job = {"folder": str(folder), "known": known and str(known), "others": [*map(str, others)], "room": str(room)}
    async with _process({"do": "survey", **job, "key": key.hex(), "timeless": timeless, "awaited": awaited}) as process:
        yield Look(process, part)


async def work(do: str, **job: Any) -> None:
    """A job with one answer. Raises ShoalError, NoSpace."""
    async with _process({"do": do, **job}) as process:
        result(json.dumps(await _answer(process)).encode())


async def _answer(process: Process) -> dict[str, Any]:
    assert process.stdout is not None
    line = await read_line(process.stdout)
    if not line.endswith(b"\n"):
        raise ShoalError(f"the process that works on the volume ended with status {await process.wait()}")
    answer: dict[str, Any] = json.loads(line)
    return answer


@asynccontextmanager
async def _process(job: dict[str, Any]) -> AsyncIterator[Process]:
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "worker.copies.child", json.dumps({**job, "parent": os.getpid()}),
        stdin=PIPE, stdout=PIPE, limit=_LIMIT, env=child_environment(), cwd="/",
    )  # fmt: skip
    try:
        yield process
    finally:
        if process.returncode is None:
            with suppress(ProcessLookupError):
                process.kill()
        reaping = asyncio.create_task(process.communicate())
        try:
            await asyncio.shield(reaping)
        finally:  # a cancellation must not leave the process and its pipes behind
            await reaping
