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
from worker.runtime.process import Result, run, version
from worker.runtime.sealed import SealedCopy, sealed

_OTHERS = ("crun", "runc")  # whatever the daemon's own is, containers may ask for these where they are installed


def runtimes(settings: Settings) -> dict[str, str]:
    """Path by name of the runtimes that containers can have, the daemon's own first."""
    found = {Path(settings.runtime).name: shutil.which(settings.runtime) or settings.runtime}
    others = {name: path for name in _OTHERS if name not in found and (path := shutil.which(name))}
    return found | others


def has_runtime(settings: Settings, name: str) -> bool:
    """Whether it is among them. The usual answer needs no search of the PATH."""
    return name == Path(settings.runtime).name or name in runtimes(settings)


class OciRuntime:
    """One OCI runtime: a name or a path. `start_up()` finds the binary and what it is; nothing else works before that."""

    def __init__(self, settings: Settings, program: str) -> None:
        self._wanted = program
        self._state = settings.state
        self.name = Path(program).name
        self.root = settings.state / "runtime"
        self._program = Path(program)
        self._copy: SealedCopy | None = None
        self._hides_controllers = False
        self.is_crun = False
        self.version = ""

    async def start_up(self) -> None:
        """Raises Unavailable where the runtime cannot be run."""
        found = shutil.which(self._wanted)
        if found is None:
            raise Unavailable(f"no OCI runtime {self._wanted!r} on this machine: install it or set --runtime")
        self.root.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._program = Path(found)
        self._copy = sealed(self._program, self._state / "sealed")
        self.version = await version(str(self.binary))
        if not self.version and self._copy:  # a policy of this machine runs no programs from memory
            self.close()
            self.version = await version(found)
        if not self.version:
            raise Unavailable(f"{found} is no OCI runtime: it does not answer --version; choose another by --runtime")
        self.is_crun = self.version.startswith("crun")
        self._hides_controllers = self.is_crun and workaround.needed()

    def close(self) -> None:
        """Give back what is kept for fast calls."""
        if self._copy:
            self._copy.close()
            self._copy = None

    @property
    def binary(self) -> Path:
        """What to run: the program that is installed now."""
        if self._copy:
            with suppress(OSError):  # an upgrade is under way
                self._copy.renew()
            return self._copy.path
        return self._program

    @asynccontextmanager
    async def creator(self) -> AsyncIterator[list[str]]:
        """How the command line begins that makes a container: the same, with a work-around where crun needs it. It has to have begun
        its work when the block ends."""
        if self._hides_controllers:
            async with workaround.hidden() as before:
                yield [*before, str(self.binary)]
        else:
            yield [str(self.binary)]

    @property
    def global_args(self) -> list[str]:
        """What comes before the command; conmon passes the same on."""
        manager = ["--cgroup-manager=cgroupfs"] if self.is_crun else []
        return [f"--root={self.root}", *manager]

    async def call(self, *args: str) -> Result:
        """Run a command; failures come back as a result."""
        return await run([str(self.binary), *self.global_args, *args])

    async def command(self, *args: str) -> None:
        """Run a command. Raises ShoalError with what the runtime said."""
        _check(args[0], await self.call(*args))

    async def create(self, id: str, bundle: str) -> None:
        """Create a container without a monitor; it may fail."""
        async with self.creator() as program:
            await run([*program, *self.global_args, "create", "--bundle", bundle, id])

    async def start(self, id: str, *, hooks: bool) -> None:
        """Let a created container's process run. `hooks`: its bundle has some, which only the runtime can run."""
        if hooks or not self.is_crun or not self._wake(id):
            await self.command("start", id)

    def _wake(self, id: str) -> bool:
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

    async def started(self, id: str) -> bool:
        """Whether the container runs or is paused: it was created, and then started."""
        result = await self.call("state", id)
        return result.code == 0 and json.loads(result.stdout).get("status") in ("running", "paused")

    async def pause(self, id: str) -> None:
        await self.command("pause", id)

    async def resume(self, id: str) -> None:
        await self.command("resume", id)

    async def update(self, id: str, resources: Mapping[str, Any]) -> None:
        with os.fdopen(os.memfd_create("resources"), "wb") as file:
            file.write(json.dumps(resources).encode())
            file.flush()
            path = f"/proc/self/fd/{file.fileno()}"
            argv = [str(self.binary), *self.global_args, "update", "--resources", path, id]
            _check("update", await run(argv, pass_fds=(file.fileno(),)))

    async def delete(self, id: str) -> None:
        """Kill and forget a container; one that the runtime does not know is no error."""
        if os.path.lexists(self.root / id):
            await self.command("delete", "--force", id)

    def forget(self, id: str) -> None:
        """Remove what is left of a container's state when `delete` could not. Its processes must be gone."""
        shutil.rmtree(self.root / id, ignore_errors=True)


def _check(command: str, result: Result) -> None:
    """Raises Conflict where the process has just ended, ShoalError for all else."""
    if result.code:
        text = _text(result)
        raise (Conflict if "not running" in text else ShoalError)(f"OCI runtime {command} failed: {text}")


def _text(result: Result) -> str:
    return result.stderr.decode(errors="replace").strip() or f"exit code {result.code}"
