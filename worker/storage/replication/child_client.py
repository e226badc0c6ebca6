"""Starts and controls the child process that reads and writes volume files (worker/storage/replication/child.py)."""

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
from worker.images.jobs import child_process_environment, parse_job_result, read_line

SEGMENTS_DIR = "parts"
_MAX_LINE_SIZE = 1 << 18


class VolumeScanPassResult(NamedTuple):
    """Extends the scanner's VolumeScanResult with `parts`, the number of segments written so far."""

    steps: int
    still: bool
    size: int
    seconds: float
    parts: int


class VolumeScannerProcess:
    """Controls a scanner process, which runs one pass per `start_pass` and `finish_pass`. `on_segment` receives each segment number."""

    def __init__(self, process: Process, on_segment: Callable[[int], None]) -> None:
        self._process = process
        self._on_segment_ready = on_segment

    async def start_pass(self, manifest: Path, *, urgent: bool = False) -> None:
        """Start a pass, and return as soon as it no longer needs the volume. `urgent` means that writers are frozen until then."""
        assert self._process.stdin is not None
        self._process.stdin.write(json.dumps({"new": str(manifest), "urgent": urgent}).encode() + b"\n")
        await self._wait_for_response("free")

    async def finish_pass(self) -> VolumeScanPassResult:
        """Wait until the pass's manifest is complete, and return the result."""
        result = VolumeScanPassResult(**await self._wait_for_response("seen"))
        await self._wait_for_response("ok")
        return result

    async def _wait_for_response(self, key: str) -> Any:
        while True:
            response = await _read_response(self._process)
            if "part" in response:
                self._on_segment_ready(response["part"])
            elif key in response:
                return response[key]
            else:
                parse_job_result(json.dumps(response).encode())


@asynccontextmanager
async def start_volume_scanner(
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
    """Start a scanner process that writes segments to SEGMENTS_DIR in the empty directory `scratch`. Raises ShoalError or NoSpace."""
    job = {
        "folder": str(directory),
        "known": previous and str(previous),
        "others": [*map(str, replica_manifests)],
        "room": str(scratch),
    }
    async with _spawn_child(
        {"do": "survey", **job, "key": key.hex(), "timeless": ignore_timestamps, "awaited": blocks_services}
    ) as process:
        yield VolumeScannerProcess(process, on_segment)


async def run_replication_child_job(kind: str, **job: Any) -> None:
    """Run a job that produces a single response. Raises ShoalError or NoSpace."""
    async with _spawn_child({"do": kind, **job}) as process:
        parse_job_result(json.dumps(await _read_response(process)).encode())


async def _read_response(process: Process) -> dict[str, Any]:
    assert process.stdout is not None
    line = await read_line(process.stdout)
    if not line.endswith(b"\n"):
        raise ShoalError(f"the replication helper process exited with status {await process.wait()}")
    response: dict[str, Any] = json.loads(line)
    return response


@asynccontextmanager
async def _spawn_child(job: dict[str, Any]) -> AsyncIterator[Process]:
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "worker.storage.replication.child", json.dumps({**job, "parent": os.getpid()}),
        stdin=PIPE, stdout=PIPE, limit=_MAX_LINE_SIZE, env=child_process_environment(), cwd="/",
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
        finally:  # cancellation must not leak the process or its pipes
            await reaping
