"""HAProxy as a process: its folder in memory, its start, and the way from one process to the next.

It runs in a session of its own, so that what ends the daemon does not end it. It reads its files as root, and then has no rights, nor any
folder but an empty one.
"""

from __future__ import annotations

import asyncio
import os
import resource
import shutil
import signal
import socket
import subprocess
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from common.durable import private_folder
from common.errors import Unavailable
from worker.node.host import memory_bytes
from worker.runtime.process import on_end
from worker.runtime.syscalls import MNT_DETACH, MS_NODEV, MS_NOEXEC, MS_NOSUID, mount, unmount
from worker.web.configuration import CONFIG, INSIDE, JAIL
from worker.web.runtime import ANSWER, Runtime

PROGRAM = "haproxy"
START = 120.0  # seconds until it serves: a thousand certificates take their time
_LOOK = 0.005
_NEXT = "next.sock"
_TALK = 1 << 20  # bytes
_NOBODY = 65534
_FORMER = 8  # processes that may go on for their connections' sake, and one more for each of these bytes of memory: each takes 10 MB
_MEMORY_OF_ONE = 128 << 20
_MOST, _BESIDE = 20_000, 400  # connections at once, and descriptors beside theirs


class Processes:
    """The one that serves, and `former` ones that still have connections. `ended` is called when the one that serves is gone, unless that
    was wanted. Each has its number as the name of its socket for the runtime API."""

    def __init__(self, folder: Path, ended: Callable[[], None]) -> None:
        self._folder = folder
        self._ended = ended
        self._children: dict[int, subprocess.Popen[bytes]] = {}
        self.id = 0
        self.former: list[int] = []

    async def adopt(self) -> None:
        """Those that are there from before."""
        if self.alive:
            return
        for path in sorted(self._folder.glob("[0-9]*.sock"), key=lambda path: path.stat().st_ctime):
            try:
                process = await Runtime(path).process()
            except Unavailable:  # a former one has closed its socket
                if not self._is_ours(process := int(path.stem)):
                    path.unlink()
                    continue
                self.former.append(process)
                _signal(process, signal.SIGUSR1)  # or it only took too long
            else:
                self.stop()  # the one before, where the daemon was killed between the two
                self.id = process
            self._follow(process)

    def _is_ours(self, process: int) -> bool:
        """Its number may be another program's by now."""
        try:
            return (self._folder / JAIL).samefile(f"/proc/{process}/root")
        except OSError:
            return False

    @property
    def alive(self) -> list[int]:
        return [*self.former, *filter(None, [self.id])]

    @property
    def is_outdated(self) -> bool:
        """Whether the program was replaced since the process began."""
        try:
            return os.readlink(f"/proc/{self.id}/exe").endswith(" (deleted)")
        except OSError:
            return True

    def runtime(self, process: int) -> Runtime:
        return Runtime(self._folder / f"{process}.sock")

    def read(self, name: str) -> bytes:
        """One of its files; b"" where there is none."""
        with suppress(OSError):
            return (self._folder / name).read_bytes()
        return b""

    def write(self, files: Mapping[str, bytes]) -> None:
        """In memory, for root alone."""
        private_folder(self._folder)
        if not os.path.ismount(self._folder):
            mount("tmpfs", str(self._folder), "tmpfs", MS_NOSUID | MS_NODEV | MS_NOEXEC, "mode=0700")
            (self._folder / JAIL).mkdir(mode=0o755)
        for name, data in files.items():
            path = self._folder / name
            if self.read(name) != data or not path.exists():
                path.parent.mkdir(exist_ok=True, mode=0o700)
                path.write_bytes(data)

    async def start(self, descriptors: Mapping[str, int]) -> None:
        """By the files as they are. The one before ends once its requests are answered. Raises Unavailable: that one goes on then."""
        with ExitStack() as stack:
            made = {"ADMIN": self._listening(_NEXT)}
            made |= {name: self._listening(f"{JAIL}/{_NEXT}-{path}", _NOBODY) for name, path in INSIDE.items()}
            numbers = {name: stack.enter_context(one).fileno() for name, one in made.items()}
            child, talk = self._run({**descriptors, **numbers})
        if not self.id:
            self._take_inside()
        with closing(await _Said.follow(talk)) as said:
            try:
                async with asyncio.timeout(START):
                    await Runtime(self._folder / _NEXT).process(None)
            except (Unavailable, TimeoutError):
                child.kill()
                child.wait()
                raise Unavailable(await said.alert()) from None
        (self._folder / _NEXT).rename(self._folder / f"{child.pid}.sock")
        if before := self.id:
            self._take_inside()
        self.stop()
        self.id, self._children[child.pid] = child.pid, child
        self._follow(child.pid)
        if before:
            await self._until_deaf(before)

    async def _until_deaf(self, process: int) -> None:
        """Until it has acted on its signal it takes connections, and lacks the new certificates. Then all of its sockets close."""
        with suppress(Unavailable, TimeoutError):
            async with asyncio.timeout(ANSWER):
                while await self.runtime(process).process():  # noqa: ASYNC110 (it tells nobody)
                    await asyncio.sleep(_LOOK)

    def _take_inside(self) -> None:
        """What HAProxy asks itself is answered by the new process from now on, and so are the last requests of former ones."""
        for path in INSIDE.values():
            (self._folder / JAIL / f"{_NEXT}-{path}").rename(self._folder / JAIL / path)

    def stop(self) -> None:
        """Take no more connections, and end with the last one."""
        if self.id:
            self.former.append(self.id)
            _signal(self.id, signal.SIGUSR1)
        for process in self.former[: -max(_FORMER, memory_bytes() // _MEMORY_OF_ONE)]:
            _signal(process, signal.SIGTERM)
        self.id = 0

    def remove(self) -> None:
        """With all of its files."""
        self.stop()
        while os.path.ismount(self._folder):
            unmount(str(self._folder), MNT_DETACH)
        shutil.rmtree(self._folder, ignore_errors=True)

    def _follow(self, process: int) -> None:
        def gone() -> None:
            if child := self._children.pop(process, None):
                child.wait()
            (self._folder / f"{process}.sock").unlink(missing_ok=True)
            if process in self.former:
                self.former.remove(process)
            if self.id == process:
                self.id = 0
                self._ended()

        on_end(process, gone)

    def _run(self, descriptors: Mapping[str, int]) -> tuple[subprocess.Popen[bytes], int]:
        """The process, and the end of a pipe by which it talks."""
        _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
        most = _MOST if files == resource.RLIM_INFINITY else max(100, min(_MOST, (files - _BESIDE) // 2))
        variables = {name: str(number) for name, number in descriptors.items()}
        reading, writing = os.pipe()
        try:
            child = subprocess.Popen(
                [PROGRAM, "-db", "-f", str(self._folder / CONFIG)],
                cwd=self._folder,
                env={"PATH": os.environ.get("PATH", os.defpath), "CONNECTIONS": str(most), **variables},
                pass_fds=[*descriptors.values()],
                stdin=subprocess.DEVNULL,
                stdout=writing,
                stderr=writing,
                start_new_session=True,
            )
        finally:
            os.close(writing)
        return child, reading

    def _listening(self, name: str, user: int = 0) -> socket.socket:
        path = self._folder / name
        path.unlink(missing_ok=True)
        made = socket.socket(socket.AF_UNIX)
        made.bind(str(path))
        path.chmod(0o600)
        os.chown(path, user, user)
        made.listen(64)
        return made


def _signal(process: int, number: signal.Signals) -> None:
    with suppress(ProcessLookupError):
        os.kill(process, number)


class _Said:
    """What a process says of its start. Nobody hears what it says later."""

    def __init__(self, reader: asyncio.StreamReader, transport: asyncio.ReadTransport) -> None:
        self._reader = reader
        self._transport = transport

    @classmethod
    async def follow(cls, descriptor: int) -> _Said:
        reader = asyncio.StreamReader(limit=_TALK)
        pipe = os.fdopen(descriptor, "rb")
        connecting = asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), pipe)
        return cls(reader, (await connecting)[0])

    async def alert(self) -> str:
        """The first one, once the process has ended."""
        lines = (await self._reader.read()).decode(errors="replace").splitlines()
        return next((line.partition(" : ")[2] for line in lines if "[ALERT]" in line), "HAProxy does not start")

    def close(self) -> None:
        self._transport.close()
