"""Saves the environment and the secrets of a surviving worker's tasks, which a takeover deletes.

They are read from the host's files, because `exec` fails in a paused or stopped container. The node's assignments have each task's
spec, and its secrets are numbered files on a tmpfs (worker/agent/containers/files.py), which lasts until the host reboots.
"""

from __future__ import annotations

import base64
import json
import os
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from typing import NamedTuple

import msgspec

from cli import contexts
from cli.api.errors import CliError
from cli.provision.remote import RemoteHost
from common.model import ContainerSpec, Task, TaskState
from common.protocol.assignment_journal import decode_journal

_DATA_PREFIX = "file "  # of the lines in which host.sh prints a file's name and content
_JOURNAL_NAME = "assignments"
_ESCAPES = str.maketrans({"\\": "\\\\", '"': '\\"', "$": "\\$", "\n": "\\n", "\r": "\\r"})
_HEADER = """\
# The values that the tasks had before `shoal cluster take-over`. Delete this file once the new cluster works.
#
#   sed -n 's/^env SERVICE //p' FILE | shoal env import --as .env -
#   sed -n 's/^secret NAME //p' FILE | base64 -d | shoal secret create NAME -
#
# If tasks had different values, the older ones are labeled NAME@TASK.
"""


class TaskValues(NamedTuple):
    """Holds the lines of the saved file, and the names of the secrets whose files no longer exist."""

    lines: list[str]
    lost_secrets: list[str]


def saved_values_directory() -> Path:
    return Path(contexts.config_dir()).absolute() / "take-over"


def fetch_task_values(host: RemoteHost) -> TaskValues:
    """Read the values from the host. Raises CliError, whose message contains none of them."""
    try:
        output = host.run("print_task_files")
    except CliError as error:  # without error output, the message is the command's output
        cause = error.message.partition(_DATA_PREFIX + _JOURNAL_NAME)[0].strip()
        raise CliError(cause or "the transfer was interrupted") from None

    try:
        files = dict(_parse_files(output))
        tasks = decode_journal(files.get(_JOURNAL_NAME, b"")).tasks
    except (ValueError, msgspec.MsgspecError):
        raise CliError("the node's list of tasks is unreadable") from None
    return collect_task_values([*tasks.values()], files)


def _parse_files(output: str) -> Iterator[tuple[str, bytes]]:
    for line in output.splitlines():
        if line.startswith(_DATA_PREFIX):
            name, _, content = line.removeprefix(_DATA_PREFIX).partition(" ")
            yield name, base64.b64decode(content, validate=True)


def collect_task_values(tasks: Sequence[Task], files: Mapping[str, bytes]) -> TaskValues:
    """Return each distinct value once. `files` holds the secrets by TASK_ID/NUMBER."""
    seen = defaultdict[tuple[str, str], list[list[str]]](list)
    lines = []
    needed_secrets = set()
    for task in sorted(tasks, key=_currency, reverse=True):
        container = task.spec.container_spec if task.spec else None
        if container is None:
            continue
        needed_secrets |= {reference.secret_name for reference in container.secrets}
        for kind, name, values in _list_values(task, container, files):
            versions = seen[kind, name]
            if values not in versions:
                label = f"{name}@{task.id}" if versions else name
                lines += [f"{kind} {label} {value}" for value in values]
                versions.append(values)
    return TaskValues(lines, sorted(name for name in needed_secrets if ("secret", name) not in seen))


def _currency(task: Task) -> tuple[bool, datetime]:
    return task.desired_state is TaskState.RUNNING, task.created_at


def _list_values(
    task: Task, container: ContainerSpec, files: Mapping[str, bytes]
) -> Iterator[tuple[str, str, list[str]]]:
    """Yield the kind, the name and the single-line values of each entry. A command can contain a stored variable too."""
    service = task.name.partition(".")[0] or task.service_id
    variables = [variable.partition("=") for variable in container.env if "=" in variable]
    yield "env", service, [f'{name}="{value.translate(_ESCAPES)}"' for name, _, value in variables]
    if command := [*container.command, *container.args]:
        yield "command", service, [json.dumps(command)]
    for number, reference in enumerate(container.secrets):
        if (data := files.get(f"{task.id}/{number}")) is not None:
            yield "secret", reference.secret_name, [base64.b64encode(data).decode()]


def write_task_values(lines: Sequence[str], now: datetime) -> Path:
    """Write a new file that only the user can read, and return its path. Raises CliError."""
    directory = saved_values_directory()
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        path, descriptor = _create_new_file(directory, f"{now.astimezone(UTC):%Y%m%d-%H%M%S}")
        try:
            with open(descriptor, "wb") as file:
                file.write("".join([_HEADER, *(f"{line}\n" for line in lines)]).encode())
                file.flush()
                os.fsync(descriptor)
        except BaseException:
            path.unlink(missing_ok=True)  # a partial file would pass for a complete one
            raise
    except OSError as error:
        raise CliError(f"cannot write to {directory}: {error.strerror}") from None
    return path


def _create_new_file(directory: Path, stem: str) -> tuple[Path, int]:
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | getattr(os, "O_BINARY", 0)
    numbers = count(1)
    while True:
        path = directory / f"{stem}-{next(numbers)}.txt"
        try:
            return path, os.open(path, flags, 0o600)
        except FileExistsError:
            continue
