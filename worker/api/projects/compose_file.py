"""Loads a local compose file, or its text, into a deployment for the managers."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from common.api.parse import convert_json_object
from common.auth import caller
from common.composefile.document import FileProblem, InvalidFile
from common.errors import InvalidArgument, ShoalError
from common.host.child_process import kill_process, start_job_process
from common.limits import MAX_COMPOSE_READER_MEMORY
from common.model import Deployment
from worker.api.projects.job_types import ReadComposeJob
from worker.builder.builder import LocalImageBuilder
from worker.host.locks import KeyedLocks
from worker.images.jobs import parse_job_result

COMPOSE_FILE_NAME = "compose.yaml"
_LOAD_TIMEOUT = 60  # seconds for reading the file
_caller_locks = KeyedLocks()


async def load_compose_text(
    builder: LocalImageBuilder, stack: str, text: str, deployed: Sequence[str] = (), stored: Mapping[str, object] = {}
) -> Deployment:
    """Load a compose file from its text, with no other files available. Raises InvalidArgument listing all errors.

    The secrets and configs in `deployed` keep their current data unless the text provides it. `stored` has the stack's variables.
    """
    async with builder.workspace() as directory:
        (directory / COMPOSE_FILE_NAME).write_text(text, encoding="utf-8")
        return await load_compose_file(directory, COMPOSE_FILE_NAME, stack, deployed, stored)


async def load_compose_file(
    directory: Path, path: str, stack: str, deployed: Sequence[str] = (), stored: Mapping[str, object] = {}
) -> Deployment:
    """Load the compose file at `path` under `directory`.

    The file cannot refer to anything outside `directory`. Raises InvalidArgument.

    To limit memory use, each caller runs only one parser process at a time.
    """
    async with _caller_locks[caller.current_caller().name or stack]:
        result = await _load_in_child(directory, path, stack, deployed, stored)
    return convert_json_object(result, Deployment)


async def _load_in_child(
    directory: Path, path: str, stack: str, deployed: Sequence[str], stored: Mapping[str, object]
) -> Any:
    job: ReadComposeJob = {
        "folder": str(directory),
        "path": path,
        "stack": stack,
        "memory": MAX_COMPOSE_READER_MEMORY,
    }
    process = await start_job_process("worker.api.projects.reading", job)
    try:
        async with asyncio.timeout(_LOAD_TIMEOUT):
            output, _ = await process.communicate(f"{json.dumps(deployed)}\n{json.dumps(stored)}".encode())
    except TimeoutError:
        raise InvalidArgument(f"timed out reading {path} after {_LOAD_TIMEOUT} seconds") from None
    finally:
        kill_process(process)
        await process.wait()
    if (process.returncode or 0) < 0:  # msgspec crashes when it runs out of memory
        raise InvalidArgument(
            f"failed to read {path}, probably because it needs more than {MAX_COMPOSE_READER_MEMORY >> 20} MiB of memory"
        )
    if process.returncode:
        raise ShoalError(f"failed to read {path}: the parser process exited with an error; see the daemon log")
    try:
        return parse_job_result(output)
    except InvalidArgument:
        if problems := json.loads(output).get("problems"):
            raise InvalidFile(*msgspec.convert(problems, list[FileProblem])) from None
        raise
