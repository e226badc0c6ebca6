"""Starts conmon, the per-process monitor, and reads its reports from the sync pipe.

conmon double-forks, so it is not a child of the daemon and keeps running when the daemon shuts down.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from common.errors import ShoalError, Unavailable
from common.settings import DaemonSettings
from worker.runtime.base import ContainerLaunchSpec
from worker.runtime.devnull import open_private_devnull
from worker.runtime.layout import OciBundleLayout
from worker.runtime.oci import OciRuntime
from worker.runtime.process import program_version, run_process, wait_readable
from worker.runtime.start_errors import CREATE_ERROR_PREFIX, translate_start_error

SYNC_TIMEOUT = 60.0  # seconds until a silent runtime is considered stuck
_REDIRECT_STDIN = 'exec "$0" "$@" <"/proc/self/fd/$NOTHING"'
_REDIRECT_STDOUT = ' >"/proc/self/fd/$NOTHING"'


class ConmonLauncher:
    """Launches conmon processes. Call `locate_binary()` first."""

    def __init__(self, settings: DaemonSettings) -> None:
        self._configured_binary = settings.conmon
        self._binary = settings.conmon

    async def locate_binary(self) -> None:
        """Locate conmon. Raises Unavailable if it cannot be run."""
        path = shutil.which(self._configured_binary)
        if path is None:
            raise Unavailable(f"{self._configured_binary!r} not found on this host: install conmon or set --conmon")
        if "conmon" not in await program_version(path):
            raise Unavailable(
                f"{path} is not a working conmon binary (--version check failed): set a different path with --conmon"
            )
        self._binary = path

    def build_argv(
        self,
        runtime: OciRuntime,
        program: Sequence[str],
        id: str,
        layout: OciBundleLayout,
        log: Path | None,
        *,
        tty: bool,
        stdin: bool,
    ) -> list[str]:
        """Return the conmon arguments common to containers and execs. `id` is the container ID; `program` starts the runtime's command."""
        argv = [self._binary, "--api-version", "1", "--cid", id, "--cuuid", id, "--name", id, "--full-attach"]
        argv += ["--bundle", str(layout.directory)]
        argv += ["--socket-dir-path", str(layout.directory), "--exit-dir", str(layout.exit_dir)]
        argv += ["--container-pidfile", str(layout.pid_file), "--conmon-pidfile", str(layout.monitor_pid_file)]
        argv += ["--log-path", f"k8s-file:{log}" if log else "none", "--no-sync-log", "--log-level", "error"]
        argv += ["--runtime", program[0]]
        for argument in (*program[1:], *runtime.global_args):
            argv += ["--runtime-arg", argument]
        return argv + ["--terminal"] * tty + ["--stdin"] * stdin

    async def create(
        self, runtime: OciRuntime, launch: ContainerLaunchSpec, layout: OciBundleLayout, log: Path | None
    ) -> int:
        """Start the monitor of a new container and return the pid of the created, not yet started, container process."""
        async with runtime.command_prefix_for_create() as program:
            return await self._create(runtime, program, launch, layout, log)

    async def _create(
        self,
        runtime: OciRuntime,
        program: Sequence[str],
        launch: ContainerLaunchSpec,
        layout: OciBundleLayout,
        log: Path | None,
    ) -> int:
        # crun replaces the host's /dev/null with the container's own, and changes its owner only for non-root users. Most
        # containers can therefore skip the shell wrapper, which costs about 3% of a start.
        if launch.tty or not (launch.is_host_root and runtime.is_crun):
            program = wrap_with_private_devnull(program, tty=launch.tty, stdin=launch.stdin)
        argv = self.build_argv(runtime, program, launch.id, layout, log, tty=launch.tty, stdin=launch.stdin)
        argv += ["--persist-dir", str(layout.oom_dir)]
        if log is not None and launch.log_max_size > 0:
            argv += ["--log-size-max", str(launch.log_max_size)]
        if launch.stdin and (launch.tty or not launch.stdin_once):
            argv.append("--leave-stdin-open")
        with ConmonSyncPipe() as sync:
            await self.spawn(
                argv, {"_OCI_SYNCPIPE": sync.child_fd}, layout.directory, mounts_host_dev=launch.mounts_host_dev
            )
            sync.close_child_fd()
            return parse_conmon_pid(await sync.read_message())

    async def spawn(
        self, argv: Sequence[str], pipes: dict[str, int], directory: Path, *, mounts_host_dev: bool = False
    ) -> None:
        """Start conmon and return once it has detached.

        `pipes` maps environment variable names to the descriptors that conmon inherits. conmon runs in `directory`, because it writes
        files such as `oom` to its working directory.
        """
        with ExitStack() as stack:
            fds = dict(pipes)
            if any(arg.startswith(_REDIRECT_STDIN) for arg in argv):
                fds["NOTHING"] = stack.enter_context(open_private_devnull(pipe=mounts_host_dev))
            environment = {"PATH": os.environ.get("PATH", os.defpath)} | {name: str(fd) for name, fd in fds.items()}
            result = await run_process(argv, env=environment, pass_fds=tuple(fds.values()), cwd=directory)
        if result.code:
            raise ShoalError(f"conmon failed ({result.code}): {result.stderr.decode(errors='replace').strip()}")


def wrap_with_private_devnull(program: Sequence[str], *, tty: bool, stdin: bool) -> Sequence[str]:
    """Wrap `program` in a shell that redirects its streams away from the host's /dev/null.

    conmon opens that device as stdin if there is no input, and also as stdout if there is a terminal.
    """
    return ["/bin/sh", "-c", _REDIRECT_STDIN + _REDIRECT_STDOUT * tty, *program] if tty or not stdin else program


class ConmonSyncPipe:
    """Receives JSON lines from conmon, possibly several in one read. `child_fd` is conmon's end of the pipe."""

    def __init__(self) -> None:
        self._read_fd, self.child_fd = os.pipe()
        self._child_fd_open = True
        self._buffer = b""
        os.set_blocking(self._read_fd, False)

    def __enter__(self) -> ConmonSyncPipe:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def read_message(self, timeout: float | None = SYNC_TIMEOUT) -> dict[str, Any]:
        """Return the next message. Raises ShoalError if conmon exits or times out."""
        try:
            async with asyncio.timeout(timeout):
                while b"\n" not in self._buffer:
                    await self._fill_buffer()
        except TimeoutError:
            raise ShoalError(f"conmon did not respond within {timeout}s") from None
        line, _, self._buffer = self._buffer.partition(b"\n")
        value: dict[str, Any] = json.loads(line)
        return value

    async def _fill_buffer(self) -> None:
        await wait_readable(self._read_fd)
        data = os.read(self._read_fd, 8192)
        if not data:
            raise ShoalError("conmon exited without responding")
        self._buffer += data

    def close_child_fd(self) -> None:
        if self._child_fd_open:
            self._child_fd_open = False
            os.close(self.child_fd)

    def close(self) -> None:
        self.close_child_fd()
        os.close(self._read_fd)


def parse_conmon_pid(message: dict[str, Any], prefix: str = CREATE_ERROR_PREFIX) -> int:
    """Return the pid in a conmon message. Raises the translated error if the message reports a failure."""
    pid = int(message.get("data", message.get("pid", -1)))
    if pid <= 0:
        raise translate_start_error(str(message.get("message", "")), prefix)
    return pid
