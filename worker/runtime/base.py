"""Defines the types of the container runtime: namespaced processes, one monitor (conmon) per container, and no state in the daemon.

A container's bundle directory holds all of its runtime files, so a restarted daemon can recover the container from there. Restart
policies, health and names belong to worker/engine, and root file systems to worker/images.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple, Protocol

import msgspec

from common.protocol.log_context import NO_CONTEXT, LogContext


class ExitStatus(msgspec.Struct, frozen=True):
    """Describes how a process exited. `code` is 128+n after signal n; `finished_at` comes from the monitor's exit file."""

    code: int
    finished_at: datetime
    oom_killed: bool = False
    monitor_lost: bool = False  # it was killed because its monitor had died


class ContainerLaunchSpec(msgspec.Struct, frozen=True, kw_only=True):
    """Specifies a container to create: an OCI bundle (a directory with config.json), its standard streams and its log."""

    id: str
    bundle: Path
    tty: bool = False
    stdin: bool = False
    stdin_once: bool = False
    # runs as non-root and bind-mounts the host's /dev/null
    mounts_host_dev: bool = msgspec.field(name="machines_dev", default=False)
    is_host_root: bool = msgspec.field(name="machines_root", default=False)  # runs as the host's root user and group
    runtime: str = ""  # OCI runtime name; "" for the daemon's default
    log: Path | None = None  # CRI-format file; None disables logging
    log_max_size: int = -1  # bytes per file; -1 for unlimited
    log_max_files: int = 1  # includes the current file and the rotated ones (log.1, log.2, …)
    log_compress: bool = False  # compress the rotated files


class ExecSpec(msgspec.Struct, frozen=True, kw_only=True):
    """Specifies an additional process in a running container.

    `process` is an OCI process object (args, env, cwd, user, …). `owner` is the host uid and gid that own its streams. With
    `has_output_pipes`, the output of a process without a terminal goes to `ExecProcess.output_pipes` instead of its streams.
    """

    id: str
    process: dict[str, Any]
    tty: bool = False
    stdin: bool = False
    owner: tuple[int, int] | None = None
    has_output_pipes: bool = False


class StdioStreams(Protocol):
    """Provides the standard streams of an attached process. Keep reading: a slow reader blocks the container's output."""

    async def read(self) -> tuple[int, bytes] | None:
        """Return (stream, data), with 1 for stdout and 2 for stderr, or None at EOF."""

    async def write(self, data: bytes) -> None: ...

    def find_stdin_pipe(self) -> int | None:
        """Return an O_PATH descriptor for the pipe that `write` leads to, or None if there is none. The caller closes it."""

    def close_stdin(self) -> None: ...

    def close(self) -> None: ...


class ResourceUsage(NamedTuple):
    """Holds CPU time in nanoseconds, memory in bytes excluding reclaimable page cache, and total disk I/O in bytes."""

    cpu: int
    memory: int
    disk: int


class LogLine(msgspec.Struct, frozen=True, gc=False):
    """Holds one log line. `nanos` is its timestamp in nanoseconds since the epoch."""

    nanos: int
    stream: int  # 1 stdout, 2 stderr
    data: bytes  # includes the trailing newline, if there was one

    @property
    def time(self) -> datetime:
        """Return the timestamp truncated to microseconds."""
        return datetime.fromtimestamp(self.nanos // 1000 / 1e6, UTC)  # rounds to the exact microsecond


LogBatches = AsyncGenerator[list[LogLine], None]


class LogReader(Protocol):
    def read_batches(
        self,
        *,
        follow: bool = False,
        tail: int = -1,
        since: int | None = None,
        until: int | None = None,
        pattern: str = "",
        context: LogContext = NO_CONTEXT,
    ) -> LogBatches: ...
