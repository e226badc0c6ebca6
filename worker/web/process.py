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

from common.durable import ensure_private_dir
from common.errors import Unavailable
from worker.node.host import memory_bytes
from worker.runtime.process import on_process_exit
from worker.runtime.syscalls import MNT_DETACH, MS_NODEV, MS_NOEXEC, MS_NOSUID, mount, unmount
from worker.web.configuration import CHROOT_DIR, CONFIG_FILE, INTERNAL_SOCKETS
from worker.web.runtime import RESPONSE_TIMEOUT, HAProxyClient

PROGRAM = "haproxy"
START_TIMEOUT = 120.0  # seconds until it serves: a thousand certificates take their time
_POLL_INTERVAL = 0.005
_PENDING_SOCKET = "next.sock"
_OUTPUT_BUFFER_SIZE = 1 << 20  # bytes
_NOBODY_UID = 65534
_BASE_DRAINING_LIMIT = 8  # processes that may go on for their connections' sake, and one more for each of these bytes of memory: each takes 10 MB
_MEMORY_PER_DRAINING_PROCESS = 128 << 20
_MAX_CONNECTIONS, _SPARE_DESCRIPTORS = 20_000, 400  # connections at once, and descriptors beside theirs


class HAProxyProcesses:
    """The one that serves, and `former` ones that still have connections. `ended` is called when the one that serves is gone, unless that
    was wanted. Each has its number as the name of its socket for the runtime API."""

    def __init__(self, folder: Path, ended: Callable[[], None]) -> None:
        self._directory = folder
        self._on_exit = ended
        self._children: dict[int, subprocess.Popen[bytes]] = {}
        self.pid = 0
        self.draining: list[int] = []

    async def adopt(self) -> None:
        """Those that are there from before."""
        if self.running_pids:
            return
        for path in sorted(self._directory.glob("[0-9]*.sock"), key=lambda path: path.stat().st_ctime):
            try:
                process = await HAProxyClient(path).get_pid()
            except Unavailable:  # a former one has closed its socket
                if not self._is_our_haproxy(process := int(path.stem)):
                    path.unlink()
                    continue
                self.draining.append(process)
                _send_signal(process, signal.SIGUSR1)  # or it only took too long
            else:
                self.stop()  # the one before, where the daemon was killed between the two
                self.pid = process
            self._watch_exit(process)

    def _is_our_haproxy(self, process: int) -> bool:
        """Its number may be another program's by now."""
        try:
            return (self._directory / CHROOT_DIR).samefile(f"/proc/{process}/root")
        except OSError:
            return False

    @property
    def running_pids(self) -> list[int]:
        return [*self.draining, *filter(None, [self.pid])]

    @property
    def is_outdated(self) -> bool:
        """Whether the program was replaced since the process began."""
        try:
            return os.readlink(f"/proc/{self.pid}/exe").endswith(" (deleted)")
        except OSError:
            return True

    def runtime_api(self, process: int) -> HAProxyClient:
        return HAProxyClient(self._directory / f"{process}.sock")

    def read_file(self, name: str) -> bytes:
        """One of its files; b"" where there is none."""
        with suppress(OSError):
            return (self._directory / name).read_bytes()
        return b""

    def write_files(self, files: Mapping[str, bytes]) -> None:
        """In memory, for root alone."""
        ensure_private_dir(self._directory)
        if not os.path.ismount(self._directory):
            mount("tmpfs", str(self._directory), "tmpfs", MS_NOSUID | MS_NODEV | MS_NOEXEC, "mode=0700")
            (self._directory / CHROOT_DIR).mkdir(mode=0o755)
        for name, data in files.items():
            path = self._directory / name
            if self.read_file(name) != data or not path.exists():
                path.parent.mkdir(exist_ok=True, mode=0o700)
                path.write_bytes(data)

    async def start(self, descriptors: Mapping[str, int]) -> None:
        """By the files as they are. The one before ends once its requests are answered. Raises Unavailable: that one goes on then."""
        with ExitStack() as stack:
            made = {"ADMIN": self._listen_unix(_PENDING_SOCKET)}
            made |= {
                name: self._listen_unix(f"{CHROOT_DIR}/{_PENDING_SOCKET}-{path}", _NOBODY_UID)
                for name, path in INTERNAL_SOCKETS.items()
            }
            numbers = {name: stack.enter_context(one).fileno() for name, one in made.items()}
            child, talk = self._spawn({**descriptors, **numbers})
        if not self.pid:
            self._switch_internal_sockets()
        with closing(await _StartupOutput.capture(talk)) as said:
            try:
                async with asyncio.timeout(START_TIMEOUT):
                    await HAProxyClient(self._directory / _PENDING_SOCKET).get_pid(None)
            except (Unavailable, TimeoutError):
                child.kill()
                child.wait()
                raise Unavailable(await said.first_alert()) from None
        (self._directory / _PENDING_SOCKET).rename(self._directory / f"{child.pid}.sock")
        if before := self.pid:
            self._switch_internal_sockets()
        self.stop()
        self.pid, self._children[child.pid] = child.pid, child
        self._watch_exit(child.pid)
        if before:
            await self._wait_until_not_accepting(before)

    async def _wait_until_not_accepting(self, process: int) -> None:
        """Until it has acted on its signal it takes connections, and lacks the new certificates. Then all of its sockets close."""
        with suppress(Unavailable, TimeoutError):
            async with asyncio.timeout(RESPONSE_TIMEOUT):
                while await self.runtime_api(process).get_pid():  # noqa: ASYNC110 (it tells nobody)
                    await asyncio.sleep(_POLL_INTERVAL)

    def _switch_internal_sockets(self) -> None:
        """What HAProxy asks itself is answered by the new process from now on, and so are the last requests of former ones."""
        for path in INTERNAL_SOCKETS.values():
            (self._directory / CHROOT_DIR / f"{_PENDING_SOCKET}-{path}").rename(self._directory / CHROOT_DIR / path)

    def stop(self) -> None:
        """Take no more connections, and end with the last one."""
        if self.pid:
            self.draining.append(self.pid)
            _send_signal(self.pid, signal.SIGUSR1)
        for process in self.draining[: -max(_BASE_DRAINING_LIMIT, memory_bytes() // _MEMORY_PER_DRAINING_PROCESS)]:
            _send_signal(process, signal.SIGTERM)
        self.pid = 0

    def remove(self) -> None:
        """With all of its files."""
        self.stop()
        while os.path.ismount(self._directory):
            unmount(str(self._directory), MNT_DETACH)
        shutil.rmtree(self._directory, ignore_errors=True)

    def _watch_exit(self, process: int) -> None:
        def handle_exit() -> None:
            if child := self._children.pop(process, None):
                child.wait()
            (self._directory / f"{process}.sock").unlink(missing_ok=True)
            if process in self.draining:
                self.draining.remove(process)
            if self.pid == process:
                self.pid = 0
                self._on_exit()

        on_process_exit(process, handle_exit)

    def _spawn(self, descriptors: Mapping[str, int]) -> tuple[subprocess.Popen[bytes], int]:
        """The process, and the end of a pipe by which it talks."""
        _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
        most = (
            _MAX_CONNECTIONS
            if files == resource.RLIM_INFINITY
            else max(100, min(_MAX_CONNECTIONS, (files - _SPARE_DESCRIPTORS) // 2))
        )
        variables = {name: str(number) for name, number in descriptors.items()}
        reading, writing = os.pipe()
        try:
            child = subprocess.Popen(
                [PROGRAM, "-db", "-f", str(self._directory / CONFIG_FILE)],
                cwd=self._directory,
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

    def _listen_unix(self, name: str, user: int = 0) -> socket.socket:
        path = self._directory / name
        path.unlink(missing_ok=True)
        made = socket.socket(socket.AF_UNIX)
        made.bind(str(path))
        path.chmod(0o600)
        os.chown(path, user, user)
        made.listen(64)
        return made


def _send_signal(process: int, number: signal.Signals) -> None:
    with suppress(ProcessLookupError):
        os.kill(process, number)


class _StartupOutput:
    """What a process says of its start. Nobody hears what it says later."""

    def __init__(self, reader: asyncio.StreamReader, transport: asyncio.ReadTransport) -> None:
        self._reader = reader
        self._transport = transport

    @classmethod
    async def capture(cls, descriptor: int) -> _StartupOutput:
        reader = asyncio.StreamReader(limit=_OUTPUT_BUFFER_SIZE)
        pipe = os.fdopen(descriptor, "rb")
        connecting = asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), pipe)
        return cls(reader, (await connecting)[0])

    async def first_alert(self) -> str:
        """The first one, once the process has ended."""
        lines = (await self._reader.read()).decode(errors="replace").splitlines()
        return next((line.partition(" : ")[2] for line in lines if "[ALERT]" in line), "HAProxy does not start")

    def close(self) -> None:
        self._transport.close()
