"""Wraps the command line of an OCI runtime: crun, runc or another runc-compatible one.

This module knows the binary and its state directory, but nothing about monitors or bundle contents.
"""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from common.errors import Conflict, ShoalError, Unavailable
from common.settings import DaemonSettings
from worker.runtime import hybrid_cgroups
from worker.runtime.process import ProcessResult, program_version, run_process
from worker.runtime.sealed import SealedBinary, try_seal_binary

# selectable if installed, whatever the daemon's default is
_KNOWN_RUNTIMES = (
    "crun",
    "runc",
)


def available_runtimes(settings: DaemonSettings) -> dict[str, str]:
    """Return the paths of the available runtimes by name, with the daemon's default first."""
    default = {Path(settings.runtime).name: shutil.which(settings.runtime) or settings.runtime}
    others = {name: path for name in _KNOWN_RUNTIMES if name not in default and (path := shutil.which(name))}
    return default | others


def has_runtime(settings: DaemonSettings, name: str) -> bool:
    """Return whether the named runtime is available. The default runtime needs no PATH search."""
    return name == Path(settings.runtime).name or name in available_runtimes(settings)


class OciRuntime:
    """Runs one OCI runtime, given by name or path. Call `locate_binary()` first."""

    def __init__(self, settings: DaemonSettings, program: str) -> None:
        self._configured_program = program
        self._state_dir = settings.state
        self.name = Path(program).name
        self.root = settings.state / "runtime"
        self._program = Path(program)
        self._sealed_binary: SealedBinary | None = None
        self._needs_hybrid_workaround = False
        self.is_crun = False
        self.version = ""

    async def locate_binary(self) -> None:
        """Locate and identify the binary. Raises Unavailable if it cannot be run."""
        path = shutil.which(self._configured_program)
        if path is None:
            raise Unavailable(
                f"OCI runtime {self._configured_program!r} not found on this host: install it or set --runtime"
            )
        self.root.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._program = Path(path)
        self._sealed_binary = try_seal_binary(self._program, self._state_dir / "sealed")
        self.version = await program_version(str(self.binary))
        if not self.version and self._sealed_binary:  # host policy forbids executing from memory
            self.close()
            self.version = await program_version(path)
        if not self.version:
            raise Unavailable(
                f"{path} is not a working OCI runtime (--version check failed): set a different one with --runtime"
            )
        self.is_crun = self.version.startswith("crun")
        self._needs_hybrid_workaround = self.is_crun and hybrid_cgroups.needs_hybrid_cgroup_workaround()

    def close(self) -> None:
        """Release the sealed in-memory copy of the binary."""
        if self._sealed_binary:
            self._sealed_binary.close()
            self._sealed_binary = None

    @property
    def binary(self) -> Path:
        """Return the path that executes the currently installed version of the runtime."""
        if self._sealed_binary:
            with suppress(OSError):  # a package upgrade is in progress
                self._sealed_binary.refresh()
            return self._sealed_binary.path
        return self._program

    @asynccontextmanager
    async def command_prefix_for_create(self) -> AsyncIterator[list[str]]:
        """Yield the command prefix for creating a container, with the hybrid cgroup workaround if crun needs it.

        The command must have started before the block exits.
        """
        if self._needs_hybrid_workaround:
            async with hybrid_cgroups.hide_cgroup_v2_controllers() as prefix:
                yield [*prefix, str(self.binary)]
        else:
            yield [str(self.binary)]

    @property
    def global_args(self) -> list[str]:
        """Return the options that precede the subcommand. conmon passes the same ones."""
        manager = ["--cgroup-manager=cgroupfs"] if self.is_crun else []
        return [f"--root={self.root}", *manager]

    async def run_unchecked(self, *args: str) -> ProcessResult:
        return await run_process([str(self.binary), *self.global_args, *args])

    async def run_checked(self, *args: str) -> None:
        """Run a subcommand. Raises ShoalError with the runtime's message if it fails."""
        _check_result(args[0], await self.run_unchecked(*args))

    async def create(self, id: str, bundle: str) -> None:
        """Create a container without a monitor, ignoring failure."""
        async with self.command_prefix_for_create() as program:
            await run_process([*program, *self.global_args, "create", "--bundle", bundle, id])

    async def start(self, id: str, *, hooks: bool) -> None:
        """Start a created container. Set `hooks` if its bundle has OCI hooks, which only the runtime can run."""
        if hooks or not self.is_crun or not self._start_via_fifo(id):
            await self.run_checked("start", id)

    def _start_via_fifo(self, id: str) -> bool:
        """Do what `crun start` does without spawning crun, saving 10% of the start time. Return False if no process is waiting.

        The byte is written before the FIFO is unlinked, so a crash in between leaves the container half started instead of blocked
        forever.
        """
        fifo = self.root / id / "exec.fifo"
        try:
            with open(os.open(fifo, os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC), "wb", buffering=0) as pipe:
                pipe.write(b"\0")
        except OSError:
            return False
        fifo.unlink(missing_ok=True)
        return True

    async def is_started(self, id: str) -> bool:
        """Return whether the container is running or paused, as opposed to only created."""
        result = await self.run_unchecked("state", id)
        return result.code == 0 and json.loads(result.stdout).get("status") in ("running", "paused")

    async def update(self, id: str, resources: Mapping[str, Any]) -> None:
        with os.fdopen(os.memfd_create("resources"), "wb") as file:
            file.write(json.dumps(resources).encode())
            file.flush()
            path = f"/proc/self/fd/{file.fileno()}"
            argv = [str(self.binary), *self.global_args, "update", "--resources", path, id]
            _check_result("update", await run_process(argv, pass_fds=(file.fileno(),)))

    async def delete(self, id: str) -> None:
        """Kill and delete a container. An unknown container is ignored."""
        if os.path.lexists(self.root / id):
            await self.run_checked("delete", "--force", id)

    def remove_state_dir(self, id: str) -> None:
        """Remove the state that `delete` left behind. The container's processes must have exited."""
        shutil.rmtree(self.root / id, ignore_errors=True)


def _check_result(command: str, result: ProcessResult) -> None:
    """Raise if the command failed: Conflict if the process has just exited, otherwise ShoalError."""
    if result.code:
        text = _error_text(result)
        raise (Conflict if "not running" in text else ShoalError)(f"OCI runtime {command} failed: {text}")


def _error_text(result: ProcessResult) -> str:
    return result.stderr.decode(errors="replace").strip() or f"exit code {result.code}"
