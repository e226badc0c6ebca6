"""The command line of the OCI runtime: crun, runc or another one with runc's grammar.

Knows which binary it is and where its state lies; knows nothing of monitors and bundles.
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
from common.settings import Settings
from worker.runtime import workaround
from worker.runtime.process import ProcessResult, program_version, run_process
from worker.runtime.sealed import SealedBinary, try_seal_binary

_KNOWN_RUNTIMES = (
    "crun",
    "runc",
)  # whatever the daemon's own is, containers may ask for these where they are installed


def available_runtimes(settings: Settings) -> dict[str, str]:
    """Path by name of the runtimes that containers can have, the daemon's own first."""
    found = {Path(settings.runtime).name: shutil.which(settings.runtime) or settings.runtime}
    others = {name: path for name in _KNOWN_RUNTIMES if name not in found and (path := shutil.which(name))}
    return found | others


def has_runtime(settings: Settings, name: str) -> bool:
    """Whether it is among them. The usual answer needs no search of the PATH."""
    return name == Path(settings.runtime).name or name in available_runtimes(settings)


class OciRuntime:
    """One OCI runtime: a name or a path. `start_up()` finds the binary and what it is; nothing else works before that."""

    def __init__(self, settings: Settings, program: str) -> None:
        self._configured_program = program
        self._state_dir = settings.state
        self.name = Path(program).name
        self.root = settings.state / "runtime"
        self._program = Path(program)
        self._sealed_binary: SealedBinary | None = None
        self._needs_hybrid_workaround = False
        self.is_crun = False
        self.version = ""

    async def start_up(self) -> None:
        """Raises Unavailable where the runtime cannot be run."""
        found = shutil.which(self._configured_program)
        if found is None:
            raise Unavailable(
                f"no OCI runtime {self._configured_program!r} on this machine: install it or set --runtime"
            )
        self.root.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._program = Path(found)
        self._sealed_binary = try_seal_binary(self._program, self._state_dir / "sealed")
        self.version = await program_version(str(self.binary))
        if not self.version and self._sealed_binary:  # a policy of this machine runs no programs from memory
            self.close()
            self.version = await program_version(found)
        if not self.version:
            raise Unavailable(f"{found} is no OCI runtime: it does not answer --version; choose another by --runtime")
        self.is_crun = self.version.startswith("crun")
        self._needs_hybrid_workaround = self.is_crun and workaround.is_workaround_needed()

    def close(self) -> None:
        """Give back what is kept for fast calls."""
        if self._sealed_binary:
            self._sealed_binary.close()
            self._sealed_binary = None

    @property
    def binary(self) -> Path:
        """What to run: the program that is installed now."""
        if self._sealed_binary:
            with suppress(OSError):  # an upgrade is under way
                self._sealed_binary.refresh()
            return self._sealed_binary.path
        return self._program

    @asynccontextmanager
    async def create_command(self) -> AsyncIterator[list[str]]:
        """How the command line begins that makes a container: the same, with a work-around where crun needs it. It has to have begun
        its work when the block ends."""
        if self._needs_hybrid_workaround:
            async with workaround.hide_v2_controllers() as before:
                yield [*before, str(self.binary)]
        else:
            yield [str(self.binary)]

    @property
    def global_args(self) -> list[str]:
        """What comes before the command; conmon passes the same on."""
        manager = ["--cgroup-manager=cgroupfs"] if self.is_crun else []
        return [f"--root={self.root}", *manager]

    async def run_unchecked(self, *args: str) -> ProcessResult:
        """Run a command; failures come back as a result."""
        return await run_process([str(self.binary), *self.global_args, *args])

    async def run_checked(self, *args: str) -> None:
        """Run a command. Raises ShoalError with what the runtime said."""
        _check_result(args[0], await self.run_unchecked(*args))

    async def create(self, id: str, bundle: str) -> None:
        """Create a container without a monitor; it may fail."""
        async with self.create_command() as program:
            await run_process([*program, *self.global_args, "create", "--bundle", bundle, id])

    async def start(self, id: str, *, hooks: bool) -> None:
        """Let a created container's process run. `hooks`: its bundle has some, which only the runtime can run."""
        if hooks or not self.is_crun or not self._start_via_fifo(id):
            await self.run_checked("start", id)

    def _start_via_fifo(self, id: str) -> bool:
        """What `crun start` does, without a process for it, which is a tenth of a container's start. False where nobody waits.

        The byte comes first: after a kill between the two steps the container counts as half started, and does not wait for ever.
        """
        fifo = self.root / id / "exec.fifo"
        try:
            with open(os.open(fifo, os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC), "wb", buffering=0) as waiting:
                waiting.write(b"\0")
        except OSError:
            return False
        fifo.unlink(missing_ok=True)
        return True

    async def is_started(self, id: str) -> bool:
        """Whether the container runs or is paused: it was created, and then started."""
        result = await self.run_unchecked("state", id)
        return result.code == 0 and json.loads(result.stdout).get("status") in ("running", "paused")

    async def pause(self, id: str) -> None:
        await self.run_checked("pause", id)

    async def resume(self, id: str) -> None:
        await self.run_checked("resume", id)

    async def update(self, id: str, resources: Mapping[str, Any]) -> None:
        with os.fdopen(os.memfd_create("resources"), "wb") as file:
            file.write(json.dumps(resources).encode())
            file.flush()
            path = f"/proc/self/fd/{file.fileno()}"
            argv = [str(self.binary), *self.global_args, "update", "--resources", path, id]
            _check_result("update", await run_process(argv, pass_fds=(file.fileno(),)))

    async def delete(self, id: str) -> None:
        """Kill and forget a container; one that the runtime does not know is no error."""
        if os.path.lexists(self.root / id):
            await self.run_checked("delete", "--force", id)

    def remove_state_dir(self, id: str) -> None:
        """Remove what is left of a container's state when `delete` could not. Its processes must be gone."""
        shutil.rmtree(self.root / id, ignore_errors=True)


def _check_result(command: str, result: ProcessResult) -> None:
    """Raises Conflict where the process has just ended, ShoalError for all else."""
    if result.code:
        text = _error_text(result)
        raise (Conflict if "not running" in text else ShoalError)(f"OCI runtime {command} failed: {text}")


def _error_text(result: ProcessResult) -> str:
    return result.stderr.decode(errors="replace").strip() or f"exit code {result.code}"
