"""Runs file work in child processes (worker/images/child.py): the daemon's side of their protocol.

Bytes go in from a file or a stream and come out as a stream; nothing is held in memory beyond a pipe's worth.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any
from weakref import WeakKeyDictionary

from common import errors
from worker.images.frames import DATA_FRAME, FRAME_HEADER, ZEROES_FRAME, FrameEncoder, iter_zeroes

_PACKAGE_ROOT = str(Path(__file__).resolve().parents[2])
_CHUNK_SIZE = 1 << 18
_ZERO_CHUNK = bytes(_CHUNK_SIZE)  # about what a socket takes at once: asyncio copies the rest
_MAX_RESPONSE_BYTES = 64 << 20  # bytes of an answer: the index of an archive with 100,000 members fits
# glibc would give the memory of each piece back to the kernel, and get it again page by page for the next one.
_MALLOC_TUNING_ENV = {"MALLOC_MMAP_THRESHOLD_": str(2 << 20), "MALLOC_TRIM_THRESHOLD_": str(4 << 20)}
_INCOMPLETE_MESSAGE = "packing the files failed on the way: the archive is not complete"
_ERRORS_BY_CODE = {
    kind.code: kind
    for kind in (errors.InvalidArgument, errors.NotFound, errors.TooLarge, errors.NoSpace, errors.Forbidden)
}

_semaphores: WeakKeyDictionary[asyncio.AbstractEventLoop, asyncio.Semaphore] = WeakKeyDictionary()

JobInput = AsyncIterator[bytes] | Path | None


async def run_job(do: str, source: JobInput = None, **job: Any) -> Any:
    """Run a job to its end and return what it answers. Raises the error that it reports.

    Jobs that depend on no client's speed take turns: one per processor.
    """
    if source is None or isinstance(source, Path):
        async with _job_semaphore():
            return await _run(do, source, job)
    return await _run(do, source, job)


def _job_semaphore() -> asyncio.Semaphore:
    loop = asyncio.get_running_loop()
    if loop not in _semaphores:
        _semaphores[loop] = asyncio.Semaphore(max(2, os.cpu_count() or 1))
    return _semaphores[loop]


async def _run(do: str, source: JobInput, job: dict[str, Any]) -> Any:
    process = await _start({"do": do, **job}, source)
    try:
        if source is None or isinstance(source, Path):
            answer = await _read_result(process)
        else:
            answer = await _feed_and_read_result(process, _encode_frames(source) if job.get("frames") else source)
        await process.wait()
    finally:
        await _kill_and_wait(process)
    return answer


@asynccontextmanager
async def stream_job(do: str, **job: Any) -> AsyncIterator[tuple[Any, AsyncGenerator[bytes, None]]]:
    """Start a job whose answer is followed by bytes: (answer, chunks). Leaving early ends the child."""
    process = await _start({"do": do, "frames": True, **job}, None)
    try:
        yield await _read_result(process), _read_output(process)
    finally:
        await _kill_and_wait(process)


async def _encode_frames(source: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    framer = FrameEncoder()
    async for chunk in source:
        if frame := framer.encode(chunk):
            yield frame
    yield framer.flush()


async def _start(job: dict[str, Any], source: JobInput) -> Process:
    if isinstance(source, Path):
        with source.open("rb") as file:
            return await _spawn(job, file.fileno())
    return await _spawn(job, DEVNULL if source is None else PIPE)


async def _spawn(job: dict[str, Any], stdin: int) -> Process:
    return await asyncio.create_subprocess_exec(
        sys.executable, "-m", "worker.images.child", json.dumps({**job, "parent": os.getpid()}),
        stdin=stdin, stdout=PIPE, limit=_CHUNK_SIZE, env=child_environment() | _MALLOC_TUNING_ENV, cwd="/",
    )  # fmt: skip


async def _feed_and_read_result(process: Process, source: AsyncIterator[bytes]) -> Any:
    """Write the source to the child while waiting for its answer: it may refuse the rest at any time."""
    failures: list[errors.ShoalError] = []
    answer: Any = None
    async with asyncio.TaskGroup() as group:
        writing = group.create_task(_write_input(process, source, failures))
        try:
            answer = await _read_result(process)
        except errors.ShoalError as error:
            failures.append(error)
        writing.cancel()
    if failures:
        raise failures[0]
    return answer


async def _write_input(process: Process, source: AsyncIterator[bytes], failures: list[errors.ShoalError]) -> None:
    """A source that fails ends the child: half an archive must never look like a whole one."""
    assert process.stdin is not None
    try:
        async for chunk in source:
            try:
                process.stdin.write(chunk)
                await process.stdin.drain()
            except (BrokenPipeError, ConnectionResetError):
                return  # the child refused the rest: its answer says why
        process.stdin.close()
    except errors.ShoalError as error:
        failures.append(error)
        process.kill()


async def _read_result(process: Process) -> Any:
    assert process.stdout is not None
    line = await read_line(process.stdout)
    if not line.endswith(b"\n"):
        raise errors.ShoalError(f"the process that works on the files ended with status {await process.wait()}")
    return parse_job_result(line)


async def read_line(stream: asyncio.StreamReader) -> bytes:
    """Up to the end of a line, however short the stream's buffer; less at the stream's end. Raises ShoalError where it is too long."""
    line = bytearray()
    while len(line) <= _MAX_RESPONSE_BYTES:
        try:
            return bytes(line + await stream.readuntil(b"\n"))
        except asyncio.IncompleteReadError as end:
            return bytes(line + end.partial)
        except asyncio.LimitOverrunError as over:
            line += await stream.readexactly(over.consumed)
    raise errors.ShoalError("the process that works on the files wrote too much output")


def parse_job_result(line: bytes) -> Any:
    """What a child's answer holds. Raises the error that it tells of."""
    answer = json.loads(line)
    if "error" in answer:
        raise _ERRORS_BY_CODE.get(answer["error"], errors.ShoalError)(answer["message"])
    return answer["ok"]


def child_environment() -> dict[str, str]:
    """What a child process in Python needs to find this package."""
    return {"PYTHONPATH": _PACKAGE_ROOT, "PYTHONUTF8": "1"}


async def _read_output(process: Process) -> AsyncGenerator[bytes, None]:
    """The bytes behind the answer. Raises ShoalError where the child failed on its way: what came is not complete."""
    assert process.stdout is not None
    with suppress(asyncio.IncompleteReadError):  # the end; its status says whether that is too early
        while True:
            kind, count = FRAME_HEADER.unpack(await process.stdout.readexactly(FRAME_HEADER.size))
            if kind == DATA_FRAME:
                yield await process.stdout.readexactly(count)
            elif kind == ZEROES_FRAME:
                for piece in iter_zeroes(count, _ZERO_CHUNK):
                    yield piece
                    await asyncio.sleep(0)  # a client that keeps up never makes its writer wait
            else:  # its words about an error
                raise errors.ShoalError(_INCOMPLETE_MESSAGE)
    if await process.wait() != 0:
        raise errors.ShoalError(_INCOMPLETE_MESSAGE)


async def _kill_and_wait(process: Process) -> None:
    if process.returncode is None:
        with suppress(ProcessLookupError):
            process.kill()
    await process.wait()
