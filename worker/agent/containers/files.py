"""Provides secrets and configs as files, on one tmpfs per task in the state directory.

Each file is bind-mounted into the container.

The data is never written to disk. Like the container, the tmpfs survives a daemon restart. It is removed with the task.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import shutil
import signal
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import BinaryIO

from common.errors import InvalidArgument, NotFound
from common.fs.durable import ensure_private_dir
from common.model import Config, ContainerSpec, NodeDescription, Secret, Task
from common.model.service import FileTarget
from common.model.shared import Mount
from common.protocol.wire import Assignments
from worker.agent.containers.templates import TaskTemplateContext, build_template_context
from worker.agent.containers.translate import container_spec
from worker.runtime.syscalls import MNT_DETACH, MS_NODEV, MS_NOEXEC, MS_NOSUID, mount, unmount

SECRETS_DIR = "/run/secrets"
_SIGNAL_PENDING_MARKER = "news"  # exists while the task has not been signaled about changed files
FILE_LEASE_TIMEOUT = 5.0  # seconds to wait for readers; some applications never close the file
_FILE_LEASE_POLL_INTERVAL = 0.001  # seconds


@dataclass(frozen=True)
class SecretOrConfigFile:
    """Describes one secret or config file: its path in the container, its owner and mode (`target`), and its content."""

    target: FileTarget
    path: str
    data: bytes


class TaskSecretConfigFiles:
    """Manages tasks' secret and config files, in a directory with one mount point per task that has any."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def write(self, task: Task, assignments: Assignments, node: NodeDescription) -> list[Mount]:
        """Create the task's files and return their mounts. This blocks briefly. Raises NotFound or InvalidArgument."""
        files = list(task_secret_and_config_files(task, assignments, node))
        if not files:
            return []
        task_dir = self._directory / task.id
        self.remove(task.id)
        ensure_private_dir(self._directory)
        task_dir.mkdir(mode=0o700)
        mount("tmpfs", str(task_dir), "tmpfs", MS_NOSUID | MS_NODEV | MS_NOEXEC, "mode=0700")
        return [_create_file(task_dir / str(i), file) for i, file in enumerate(files)]

    async def rewrite_and_check_signal_due(self, task: Task, assignments: Assignments, node: NodeDescription) -> bool:
        """Rewrite changed files in place. Return whether a signal is due. It remains due until `mark_signaled` is called."""
        task_dir = self._directory / task.id
        files = list(task_secret_and_config_files(task, assignments, node))  # an invalid template changes no file
        for i, file in enumerate(files):
            path = task_dir / str(i)
            if path.read_bytes() != file.data:
                (task_dir / _SIGNAL_PENDING_MARKER).touch()
                await _overwrite(path, file.data)
        return (task_dir / _SIGNAL_PENDING_MARKER).exists()

    def mark_signaled(self, task_id: str) -> None:
        (self._directory / task_id / _SIGNAL_PENDING_MARKER).unlink(missing_ok=True)

    def remove(self, task_id: str) -> None:
        task_dir = self._directory / task_id
        while os.path.ismount(task_dir):
            unmount(str(task_dir), MNT_DETACH)
        if task_dir.exists():
            shutil.rmtree(task_dir)

    def task_ids(self) -> list[str]:
        return [path.name for path in self._directory.iterdir()] if self._directory.exists() else []


def _create_file(path: Path, file: SecretOrConfigFile) -> Mount:
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        os.write(fd, file.data)
        os.fchown(fd, _parse_owner_id(file.target.uid), _parse_owner_id(file.target.gid))
        os.fchmod(fd, file.target.mode & 0o7777)
    finally:
        os.close(fd)
    return Mount(type="bind", source=str(path), target=file.path, read_only=True)


async def _overwrite(path: Path, data: bytes) -> None:
    """Overwrite the file in place. The bind mount pins its inode, so the container would not see a replacement."""
    with path.open("r+b", buffering=0) as file:
        with suppress(TimeoutError):
            async with asyncio.timeout(FILE_LEASE_TIMEOUT):
                await _acquire_write_lease(file)
        file.write(data)
        file.truncate(len(data))


async def _acquire_write_lease(file: BinaryIO) -> None:
    """Wait until no other process has the file open, then block new opens until `file` is closed, to hide partial writes."""
    # a lease break sends SIGIO by default, which would kill the daemon
    fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)
    while True:
        with suppress(OSError):
            fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
            return
        await asyncio.sleep(_FILE_LEASE_POLL_INTERVAL)


def _parse_owner_id(text: str) -> int:
    if not text.isdigit():
        raise InvalidArgument(f"invalid owner {text!r} for a secret or config: must be a numeric ID")
    return int(text)


def task_secret_and_config_files(
    task: Task, assignments: Assignments, node: NodeDescription
) -> Iterator[SecretOrConfigFile]:
    """Yield the files that the task's spec requests, with templates expanded. This does no I/O."""
    spec = container_spec(task)
    secrets = {
        ref.secret_id: _get_assigned(assignments.secrets, ref.secret_id, "secret", ref.secret_name)
        for ref in spec.secrets
    }
    configs = {
        ref.config_id: _get_assigned(assignments.configs, ref.config_id, "config", ref.config_name)
        for ref in spec.configs
    }
    renderer = _Renderer(task, spec, node, secrets, configs)
    for ref in spec.secrets:
        target = ref.file or FileTarget(name=ref.secret_name)
        yield SecretOrConfigFile(
            target, os.path.join(SECRETS_DIR, target.name), renderer.render(secrets[ref.secret_id])
        )
    for config in spec.configs:
        if config.runtime is not None:
            continue
        target = config.file or FileTarget(name=config.config_name)
        yield SecretOrConfigFile(target, os.path.join("/", target.name), renderer.render(configs[config.config_id]))


def _get_assigned(assigned: Mapping[str, Secret | Config], id: str, kind: str, name: str) -> Secret | Config:
    if id not in assigned:
        raise NotFound(f"{kind} {name or id} is not assigned to this node", (kind, name or id))
    return assigned[id]


@dataclass(frozen=True)
class _Renderer:
    """Expands the templates in one task's secrets and configs, which can include each other by target name."""

    task: Task
    spec: ContainerSpec
    node: NodeDescription
    secrets: Mapping[str, Secret | Config]
    configs: Mapping[str, Secret | Config]

    def render(self, file: Secret | Config) -> bytes:
        templating = file.spec.templating
        if templating is None or not templating.name:
            return file.spec.data
        if templating.name != "golang":
            raise InvalidArgument(f"unsupported template driver {templating.name!r}: use golang")
        return self._context.expand(_decode_text(file)).encode()

    @cached_property
    def _context(self) -> TaskTemplateContext:
        env = dict(line.split("=", 1) for line in reversed(self.spec.env) if "=" in line)
        functions = {
            "env": lambda name: env.get(name, ""),
            "secret": self._include_secret,
            "config": self._include_config,
        }
        return build_template_context(self.task, self.node, functions)

    def _include_secret(self, target: str) -> str:
        ids = (ref.secret_id for ref in self.spec.secrets if ref.file is not None and ref.file.name == target)
        return self._raw_text(self.secrets, next(ids, ""), "secret", target)

    def _include_config(self, target: str) -> str:
        ids = (ref.config_id for ref in self.spec.configs if ref.file is not None and ref.file.name == target)
        return self._raw_text(self.configs, next(ids, ""), "config", target)

    def _raw_text(self, files: Mapping[str, Secret | Config], id: str, kind: str, target: str) -> str:
        return _decode_text(_get_assigned(files, id, kind, target))


def _decode_text(file: Secret | Config) -> str:
    try:
        return file.spec.data.decode()
    except UnicodeDecodeError:
        raise InvalidArgument(f"{file.spec.name} is used in a template but is not valid UTF-8") from None
