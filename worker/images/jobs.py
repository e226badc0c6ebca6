"""Runs file system jobs in child processes. This is the daemon's side of the protocol in worker/images/child.py.

Input is a file or a stream and output is a stream, so no more than a pipe buffer is held in memory.
"""

from __future__ import annotations

import asyncio
import json
import os
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any
from weakref import WeakKeyDictionary

from common import errors
from common.host.child_process import kill_process, start_job_process
from worker.images.frames import DATA_FRAME, FRAME_HEADER, ZEROES_FRAME, SparseFrameEncoder, iter_zeroes
from worker.images.job_types import FileJob, StreamingFileJob

_CHUNK_SIZE = 1 << 18
_ZERO_CHUNK = bytes(_CHUNK_SIZE)  # about one socket write; asyncio would copy any excess
_MAX_RESPONSE_BYTES = 64 << 20  # fits the index of an archive with 100,000 members
# Without these, glibc returns each chunk's memory to the kernel and faults it in again for the next chunk.
_MALLOC_TUNING_ENV = {"MALLOC_MMAP_THRESHOLD_": str(2 << 20), "MALLOC_TRIM_THRESHOLD_": str(4 << 20)}
_INCOMPLETE_MESSAGE = "failed to archive the files: the archive is incomplete"
_ERRORS_BY_CODE = {
    kind.code: kind
    for kind in (
        errors.InvalidArgument,
        errors.NotFound,
        errors.TooLarge,
        errors.NoSpace,
        errors.Forbidden,
        errors.Conflict,
    )
}

_semaphores: WeakKeyDictionary[asyncio.AbstractEventLoop, asyncio.Semaphore] = WeakKeyDictionary()

JobInput = AsyncIterator[bytes] | Path | None


async def run_subprocess_job(job: FileJob, source: JobInput = None) -> Any:
    """Run a job to completion and return its result, or raise the error that it reports.

    Concurrency is limited to one job per CPU. Jobs with streamed input are exempt, because they wait on the sender.
    """
    if source is None or isinstance(source, Path):
        async with _job_semaphore():
            return await _run(job, source)
    return await _run(job, source)


def _job_semaphore() -> asyncio.Semaphore:
    loop = asyncio.get_running_loop()
    if loop not in _semaphores:
        _semaphores[loop] = asyncio.Semaphore(max(2, os.cpu_count() or 1))
    return _semaphores[loop]


async def _run(job: FileJob, source: JobInput) -> Any:
    process = await _start(job, source)
    try:
        if source is None or isinstance(source, Path):
            result = await _read_result(process)
        else:
            result = await _feed_and_read_result(process, _encode_frames(source) if job.get("frames") else source)
        await process.wait()
    finally:
        await _kill_and_wait(process)
    return result


@asynccontextmanager
async def stream_subprocess_job(job: StreamingFileJob) -> AsyncIterator[tuple[Any, AsyncGenerator[bytes, None]]]:
    """Start a job whose result is followed by a stream, and yield (result, chunks). Exiting early kills the child."""
    process = await _start({**job, "frames": True}, None)  # a child of 0.8.0 requires the key
    try:
        yield await _read_result(process), _read_output(process)
    finally:
        await _kill_and_wait(process)


async def _encode_frames(source: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    framer = SparseFrameEncoder()
    async for chunk in source:
        if frame := framer.encode(chunk):
            yield frame
    yield framer.flush()


async def _start(job: Mapping[str, object], source: JobInput) -> Process:
    if isinstance(source, Path):
        with source.open("rb") as file:
            return await _spawn(job, file.fileno())
    return await _spawn(job, DEVNULL if source is None else PIPE)


async def _spawn(job: Mapping[str, object], stdin: int) -> Process:
    return await start_job_process("worker.images.child", job, stdin=stdin, env=_MALLOC_TUNING_ENV)


async def _feed_and_read_result(process: Process, source: AsyncIterator[bytes]) -> Any:
    """Write the source to the child while awaiting its result, because it may reject the input at any point."""
    failures: list[errors.ShoalError] = []
    result: Any = None
    async with asyncio.TaskGroup() as group:
        writer = group.create_task(_write_input(process, source, failures))
        try:
            result = await _read_result(process)
        except errors.ShoalError as error:
            failures.append(error)
        writer.cancel()
    if failures:
        raise failures[0]
    return result


async def _write_input(process: Process, source: AsyncIterator[bytes], failures: list[errors.ShoalError]) -> None:
    """Write the source to stdin. If the source fails, kill the child, so that a partial archive is never taken as complete."""
    assert process.stdin is not None
    try:
        async for chunk in source:
            try:
                process.stdin.write(chunk)
                await process.stdin.drain()
            except (BrokenPipeError, ConnectionResetError):
                return  # the child rejected the input; its response has the reason
        process.stdin.close()
    except errors.ShoalError as error:
        failures.append(error)
        process.kill()


async def _read_result(process: Process) -> Any:
    assert process.stdout is not None
    line = await read_line(process.stdout)
    if not line.endswith(b"\n"):
        raise errors.ShoalError(f"file helper process exited unexpectedly with status {await process.wait()}")
    return parse_job_result(line)


async def read_line(stream: asyncio.StreamReader) -> bytes:
    """Read one line regardless of the stream's buffer limit, or a partial line at EOF. Raises ShoalError if it is too long."""
    line = bytearray()
    while len(line) <= _MAX_RESPONSE_BYTES:
        try:
            return bytes(line + await stream.readuntil(b"\n"))
        except asyncio.IncompleteReadError as eof:
            return bytes(line + eof.partial)
        except asyncio.LimitOverrunError as overrun:
            line += await stream.readexactly(overrun.consumed)
    raise errors.ShoalError("file helper process exceeded the output size limit")


def parse_job_result(line: bytes) -> Any:
    """Return the result in a child's response line, or raise the error that it reports."""
    response = json.loads(line)
    if "error" in response:
        raise _ERRORS_BY_CODE.get(response["error"], errors.ShoalError)(response["message"])
    return response["ok"]


async def _read_output(process: Process) -> AsyncGenerator[bytes, None]:
    """Yield the stream that follows the result. Raises ShoalError if the child fails before completing it."""
    assert process.stdout is not None
    with suppress(asyncio.IncompleteReadError):  # EOF; the exit status shows if it was premature
        while True:
            kind, count = FRAME_HEADER.unpack(await process.stdout.readexactly(FRAME_HEADER.size))
            if kind == DATA_FRAME:
                yield await process.stdout.readexactly(count)
            elif kind == ZEROES_FRAME:
                for chunk in iter_zeroes(count, _ZERO_CHUNK):
                    yield chunk
                    await asyncio.sleep(0)  # let other tasks run: writes to a fast client never suspend
            else:  # an error response instead of a frame
                raise errors.ShoalError(_INCOMPLETE_MESSAGE)
    if await process.wait() != 0:
        raise errors.ShoalError(_INCOMPLETE_MESSAGE)


async def _kill_and_wait(process: Process) -> None:
    kill_process(process)
    await process.wait()
