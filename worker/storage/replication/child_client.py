"""Starts and controls the child processes that read and write volume files (worker/storage/replication/child.py)."""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from common.errors import ShoalError
from worker.images.jobs import child_process_environment, parse_job_result, read_line

SEGMENTS_DIR = "parts"
_MAX_LINE_SIZE = 1 << 18
HELPER_IDLE_TIMEOUT = 20.0  # seconds


class VolumeScanPassResult(NamedTuple):
    """Extends the scanner's VolumeScanResult with `parts`, the number of segments written so far, and the pass's CPU time."""

    steps: int
    still: bool
    size: int
    seconds: float
    parts: int
    cpu_seconds: float


class VolumeScannerProcess:
    """Controls a scanner process, which runs one pass per `start_pass` and `finish_pass`. `on_segment` receives each segment number."""

    def __init__(self, process: Process, on_segment: Callable[[int], None]) -> None:
        self._process = process
        self._on_segment_ready = on_segment

    async def start_pass(self, manifest: Path, *, urgent: bool = False) -> None:
        """Start a pass, and return as soon as it no longer needs the volume. `urgent` means that writers are frozen until then."""
        _send_line(self._process, json.dumps({"new": str(manifest), "urgent": urgent}))
        await self._wait_for_response("free")

    async def finish_pass(self) -> VolumeScanPassResult:
        """Wait until the pass's manifest is complete, and return the result."""
        seen, done = await self._wait_for_response("seen"), await self._wait_for_response("ok")
        return VolumeScanPassResult(**seen["seen"], cpu_seconds=done.get("cpu", 0.0))

    async def _wait_for_response(self, key: str) -> dict[str, Any]:
        while True:
            response = await _read_response(self._process)
            if "part" in response:
                self._on_segment_ready(response["part"])
            elif key in response:
                return response
            else:
                parse_job_result(json.dumps(response).encode())


class ReplicationHelperPool:
    """Runs each job in a child process.

    Starting Python costs more CPU than most syncs do, so while `run` is active, a process that has finished its job is kept for the
    next one. A process whose job failed or was canceled is never reused.
    """

    def __init__(self) -> None:
        self._idle_since: dict[Process, float] = {}  # oldest first
        self._has_idle = asyncio.Event()
        self._is_running = False

    async def run(self) -> None:
        """Stop each process that has been idle for HELPER_IDLE_TIMEOUT, and all idle ones when canceled."""
        self._is_running = True
        try:
            while await self._has_idle.wait():
                if not self._idle_since:
                    self._has_idle.clear()
                    continue
                process, since = next(iter(self._idle_since.items()))
                await asyncio.sleep(since + HELPER_IDLE_TIMEOUT - time.monotonic())
                if self._idle_since.get(process) == since:
                    del self._idle_since[process]
                    await _stop_process(process)
        finally:
            self._is_running = False
            while self._idle_since:
                await _stop_process(self._idle_since.popitem()[0])

    @asynccontextmanager
    async def start_scanner(
        self,
        directory: Path,
        previous: Path | None,
        replica_manifests: Sequence[Path],
        scratch: Path,
        key: bytes,
        on_segment: Callable[[int], None],
        *,
        ignore_timestamps: bool,
        blocks_services: bool = False,
    ) -> AsyncIterator[VolumeScannerProcess]:
        """Start a scanner that writes segments to SEGMENTS_DIR in the empty directory `scratch`. Raises ShoalError or NoSpace.

        The block must finish every pass that it starts, or raise.
        """
        job = {
            "do": "survey",
            "folder": str(directory),
            "known": previous and str(previous),
            "others": [*map(str, replica_manifests)],
            "room": str(scratch),
            "key": key.hex(),
            "timeless": ignore_timestamps,
            "awaited": blocks_services,
        }
        async with self._start_job(job) as process:
            yield VolumeScannerProcess(process, on_segment)
            _send_line(process, "")

    async def run_job(self, job: dict[str, Any]) -> None:
        """Run a job that produces a single response. Raises ShoalError or NoSpace."""
        async with self._start_job(job) as process:
            parse_job_result(json.dumps(await _read_response(process)).encode())

    @asynccontextmanager
    async def _start_job(self, job: dict[str, Any]) -> AsyncIterator[Process]:
        process = next((idle for idle in reversed(self._idle_since) if idle.returncode is None), None)
        if process is None:
            process = await _spawn_process(job)
        else:
            del self._idle_since[process]
            _send_line(process, json.dumps(job))
        is_reusable = False
        try:
            yield process
            is_reusable = self._is_running
        finally:
            if is_reusable:
                self._idle_since[process] = time.monotonic()
                self._has_idle.set()
            else:
                await _stop_process(process)


def _send_line(process: Process, line: str) -> None:
    assert process.stdin is not None
    if not process.stdin.is_closing():  # otherwise the process has exited, which the next read reports
        process.stdin.write(f"{line}\n".encode())


async def _read_response(process: Process) -> dict[str, Any]:
    assert process.stdout is not None
    line = await read_line(process.stdout)
    if not line.endswith(b"\n"):
        raise ShoalError(f"the replication helper process exited with status {await process.wait()}")
    response: dict[str, Any] = json.loads(line)
    return response


async def _spawn_process(job: dict[str, Any]) -> Process:
    return await asyncio.create_subprocess_exec(
        sys.executable, "-m", "worker.storage.replication.child", json.dumps({**job, "parent": os.getpid()}),
        stdin=PIPE, stdout=PIPE, limit=_MAX_LINE_SIZE, env=child_process_environment(), cwd="/",
    )  # fmt: skip


async def _stop_process(process: Process) -> None:
    if process.returncode is None:
        with suppress(ProcessLookupError):
            process.kill()
    reaping = asyncio.create_task(process.communicate())
    try:
        await asyncio.shield(reaping)
    finally:  # cancellation must not leak the process or its pipes
        await reaping
