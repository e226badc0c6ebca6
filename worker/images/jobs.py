"""Runs file system jobs in child processes. This is the daemon's side of the protocol in worker/images/child.py.

Input is a file or a stream and output is a stream, so no more than a pipe buffer is held in memory.
"""

from __future__ import annotations

import asyncio
import json
import os
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from weakref import WeakKeyDictionary

from common import errors
from common.host.child_process import kill_process, start_job_process
from worker.images.frames import DATA_FRAME, FRAME_HEADER, ZEROES_FRAME, SparseFrameEncoder
from worker.images.job_pipe import JobPipe
from worker.images.job_types import FileJob, StreamingFileJob

_CHUNK_SIZE = 1 << 18
_ZERO_CHUNK = bytes(_CHUNK_SIZE)  # about one socket write; asyncio would copy any excess
_MAX_RESPONSE_BYTES = 64 << 20  # fits the index of an archive with 100,000 members
_MAX_STREAM_RESPONSE_BYTES = 1 << 18  # the line before a stream; an error may quote a path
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
    if source is not None and not isinstance(source, Path):
        return await _run_with_stream(job, source)
    async with _job_semaphore():
        return await _run_with_file(job, source)


def _job_semaphore() -> asyncio.Semaphore:
    loop = asyncio.get_running_loop()
    if loop not in _semaphores:
        _semaphores[loop] = asyncio.Semaphore(max(2, os.cpu_count() or 1))
    return _semaphores[loop]


async def _run_with_file(job: FileJob, source: Path | None) -> Any:
    process = await _start_with_file(job, source)
    try:
        result = await _read_result(process)
        await process.wait()
    finally:
        await _kill_and_wait(process)
    return result


async def _run_with_stream(job: FileJob, source: AsyncIterator[bytes]) -> Any:
    with JobPipe(to_child=True) as pipe:
        process = await _spawn(job, stdin=pipe.child_end.fileno())
        try:
            pipe.child_end.close()
            result = await _feed_and_read_result(process, pipe, _encode_input(job, source))
            await process.wait()
        finally:
            await _kill_and_wait(process)  # before the pipe closes, which the child would take for the input's end
    return result


@asynccontextmanager
async def stream_subprocess_job(job: StreamingFileJob) -> AsyncIterator[tuple[Any, AsyncGenerator[bytes, None]]]:
    """Start a job whose result is followed by a stream, and yield (result, chunks). Exiting early kills the child."""
    with JobPipe(to_child=False) as pipe:
        process = await _spawn({**job, "frames": True}, stdout=pipe.child_end.fileno())  # 0.8.0 requires the key
        try:
            pipe.child_end.close()
            line = await pipe.read_line(_MAX_STREAM_RESPONSE_BYTES)
            if not line.endswith(b"\n"):
                pipe.close()  # a child that is still writing exits
            yield await _parse_response(process, line), _read_output(process, pipe)
        finally:
            await _kill_and_wait(process)


async def _encode_input(job: FileJob, source: AsyncIterator[bytes]) -> AsyncIterator[list[bytes]]:
    framer = SparseFrameEncoder()
    async for chunk in source:
        yield framer.encode(chunk) if job.get("frames") else [chunk]
    yield [framer.flush()]


async def _start_with_file(job: FileJob, source: Path | None) -> Process:
    if source is None:
        return await _spawn(job)
    with source.open("rb") as file:
        return await _spawn(job, stdin=file.fileno())


async def _spawn(job: Mapping[str, object], *, stdin: int = DEVNULL, stdout: int = PIPE) -> Process:
    return await start_job_process("worker.images.child", job, stdin=stdin, stdout=stdout, env=_MALLOC_TUNING_ENV)


async def _feed_and_read_result(process: Process, pipe: JobPipe, source: AsyncIterator[list[bytes]]) -> Any:
    """Write the source to the child while awaiting its result, because it may reject the input at any point."""
    failures: list[errors.ShoalError] = []
    result: Any = None
    async with asyncio.TaskGroup() as group:
        writer = group.create_task(_write_input(process, pipe, source, failures))
        try:
            result = await _read_result(process)
        except errors.ShoalError as error:
            failures.append(error)
        writer.cancel()
    if failures:
        raise failures[0]
    return result


async def _write_input(
    process: Process, pipe: JobPipe, source: AsyncIterator[list[bytes]], failures: list[errors.ShoalError]
) -> None:
    """Write the source to stdin. If the source fails, kill the child, so that a partial archive is never taken as complete."""
    try:
        async for parts in source:
            try:
                await pipe.write(parts)
            except BrokenPipeError:
                return  # the child rejected the input; its response has the reason
        pipe.close()
    except errors.ShoalError as error:
        failures.append(error)
        kill_process(process)


async def _read_result(process: Process) -> Any:
    assert process.stdout is not None
    return await _parse_response(process, await read_line(process.stdout))


async def _parse_response(process: Process, line: bytes) -> Any:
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


async def _read_output(process: Process, pipe: JobPipe) -> AsyncGenerator[bytes, None]:
    """Yield the stream that follows the result. Raises ShoalError if the child fails before completing it."""
    while len(header := await pipe.read_exactly(FRAME_HEADER.size)) == FRAME_HEADER.size:
        kind, count = FRAME_HEADER.unpack(header)
        if kind not in (DATA_FRAME, ZEROES_FRAME):  # an error response instead of a frame
            raise errors.ShoalError(_INCOMPLETE_MESSAGE)

        while count:
            size = min(count, _CHUNK_SIZE)
            chunk = await pipe.read(size) if kind == DATA_FRAME else _ZERO_CHUNK[:size]
            if not chunk:
                raise errors.ShoalError(_INCOMPLETE_MESSAGE)
            count -= len(chunk)
            yield chunk
            await asyncio.sleep(0)  # let other tasks run: a fast child and a fast client never suspend this one

    if await process.wait() != 0:
        raise errors.ShoalError(_INCOMPLETE_MESSAGE)


async def _kill_and_wait(process: Process) -> None:
    kill_process(process)
    await process.wait()
