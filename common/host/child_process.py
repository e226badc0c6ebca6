"""Launches every Python child process of the daemon.

Children run as root, so the working directory is never on their import path.

A daemon keeps running while its package is upgraded, and then starts children of the next release. Module names, arguments and job
keys are therefore a frozen format (docs/internals/formats.md). Jobs are TypedDicts that the json module encodes, because msgspec
rejects file names that are not UTF-8.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

_SOURCE_ROOT = str(Path(__file__).resolve().parents[2])
_READ_BUFFER_SIZE = 1 << 18


class PythonCommand(NamedTuple):
    """A command line and the environment that it must run in."""

    argv: list[str]
    env: dict[str, str]


def python_command(
    module: str, *arguments: str, env: Mapping[str, str] | None = None, site_packages: bool = True
) -> PythonCommand:
    """Return the command that runs one of Shoal's modules. The child inherits no variables other than `env`."""
    variables = dict(env or {})
    inherited_path = variables.get("PYTHONPATH", "").split(os.pathsep)
    import_path = [_SOURCE_ROOT, *filter(os.path.isabs, inherited_path)]
    variables["PYTHONPATH"] = os.pathsep.join(dict.fromkeys(import_path))
    variables["PYTHONSAFEPATH"] = "1"
    variables["PYTHONUTF8"] = "1"

    options = [] if site_packages else ["-S"]
    return PythonCommand([sys.executable, *options, "-m", module, *arguments], variables)


async def start_job_process(
    module: str,
    job: Mapping[str, object],
    *,
    stdin: int = PIPE,
    stdout: int = PIPE,
    env: Mapping[str, str] | None = None,
) -> Process:
    """Start a child that receives `job` from `accept_job` (worker/runtime/child_job.py) and responds on a pipe."""
    command = python_command(module, json.dumps({**job, "parent": os.getpid()}), env=env)
    return await asyncio.create_subprocess_exec(
        *command.argv, env=command.env, cwd="/", stdin=stdin, stdout=stdout, limit=_READ_BUFFER_SIZE
    )


def kill_process(process: Process) -> None:
    """Kill the process, unless it has exited."""
    if process.returncode is None:
        with suppress(ProcessLookupError):
            process.kill()
