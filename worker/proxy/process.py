"""Manages HAProxy processes: their tmpfs directory, startup, and the handover from one process to the next.

HAProxy runs in its own session, so it survives the daemon. It reads its files as root, then drops privileges and chroots into an
otherwise empty directory.
"""

from __future__ import annotations

import asyncio
import os
import re
import resource
import shutil
import signal
import socket
import subprocess
from collections.abc import Awaitable, Callable, Mapping
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import msgspec

from common.errors import Unavailable
from common.fs.durable import ensure_private_dir
from worker.host.host import memory_bytes
from worker.host.replaced_code import list_replaced_code
from worker.proxy.capacity import compute_capacity
from worker.proxy.layout import CHROOT_DIR, CONFIG_FILE, INTERNAL_SOCKETS, LISTED_CRT_LIST_FILE
from worker.proxy.runtime_api import RESPONSE_TIMEOUT, HAProxyClient
from worker.proxy.version import PROGRAM
from worker.runtime.process import on_process_exit
from worker.runtime.syscalls import MNT_DETACH, MS_NODEV, MS_NOEXEC, MS_NOSUID, mount, unmount

START_TIMEOUT = 120.0  # seconds; loading a thousand certificates is slow
_START_TIME_PER_CERTIFICATE = 0.1  # seconds more for each listed hostname; a busy node needs 15 ms
_POLL_INTERVAL = 0.005
_PENDING_SOCKET = "next.sock"
_STAGED_FILE = "next.file"
_OUTPUT_BUFFER_SIZE = 1 << 20  # bytes
HAPROXY_UID = 65534
_BASE_DRAINING_LIMIT = 8  # the limit grows to one process per 128 MiB of RAM; each uses 10 MB
_MEMORY_PER_DRAINING_PROCESS = 128 << 20
_MEMORY_PER_CERTIFICATE = 25_000  # bytes, in each process
_MIN_DRAINING_LIMIT = 2


class HAProxyProcesses:
    """Tracks the active HAProxy process (`pid`) and the `draining` ones that still have connections.
    `on_exit` is called if the active process exits unexpectedly. Each process's runtime API socket is named after its PID.
    """

    def __init__(self, directory: Path, on_exit: Callable[[], None]) -> None:
        self._directory = directory
        self._on_exit = on_exit
        self._children: dict[int, subprocess.Popen[bytes]] = {}
        self.pid = 0
        self.draining: list[int] = []

    async def adopt_running(self) -> None:
        """Adopt the processes that a previous daemon started. One that is stalled stays active, because it holds the ports."""
        if self.running_pids:
            return
        await self._finish_interrupted_start()
        for path in sorted(self._directory.glob("[0-9]*.sock"), key=lambda path: path.stat().st_ctime):
            pid = int(path.stem)
            if HAProxyClient(path).is_listening():
                self.drain_active()  # the daemon may have been killed during a handover
                self.pid = pid
            elif self._is_our_haproxy(pid):  # a draining process has closed its socket
                self.draining.append(pid)
            else:
                path.unlink()
                continue
            self._watch_exit(pid)

    async def _finish_interrupted_start(self) -> None:
        """Rename the pending socket if the previous daemon died while starting HAProxy, so that the process is adopted too."""
        pending = self._directory / _PENDING_SOCKET
        with suppress(Unavailable, FileNotFoundError):
            pending.rename(self._directory / f"{await HAProxyClient(pending).get_pid()}.sock")
            self._switch_internal_sockets()

    def _is_our_haproxy(self, pid: int) -> bool:
        """Return whether the PID is still an HAProxy in this chroot and has not been reused."""
        try:
            return (self._directory / CHROOT_DIR).samefile(f"/proc/{pid}/root")
        except OSError:
            return False

    @property
    def running_pids(self) -> list[int]:
        return [*self.draining, *filter(None, [self.pid])]

    @property
    def is_binary_outdated(self) -> bool:
        """Return whether the HAProxy binary or one of its libraries was replaced after the active process started."""
        try:
            return bool(list_replaced_code(self.pid))
        except OSError:
            return True

    def runtime_api(self, pid: int) -> HAProxyClient:
        return HAProxyClient(self._directory / f"{pid}.sock")

    def read_file(self, name: str) -> bytes:
        with suppress(OSError):
            return (self._directory / name).read_bytes()
        return b""

    def read_json_table(self, name: str) -> dict[str, str]:
        """Return a JSON object that a previous daemon saved. A missing or incomplete file counts as empty."""
        try:
            return msgspec.json.decode(self.read_file(name), type=dict[str, str])
        except msgspec.DecodeError:
            return {}

    def write_files(self, files: Mapping[str, bytes]) -> None:
        """Write files to HAProxy's directory, a tmpfs that only root can read."""
        ensure_private_dir(self._directory)
        if not os.path.ismount(self._directory):
            mount("tmpfs", str(self._directory), "tmpfs", MS_NOSUID | MS_NODEV | MS_NOEXEC, "mode=0700")
            (self._directory / CHROOT_DIR).mkdir(mode=0o755)
        for name, data in files.items():
            path = self._directory / name
            if self.read_file(name) != data or not path.exists():
                path.parent.mkdir(exist_ok=True, mode=0o700)
                staged = self._directory / _STAGED_FILE  # a killed daemon must not leave half a file
                staged.write_bytes(data)
                staged.replace(path)

    def delete_file(self, name: str) -> None:
        (self._directory / name).unlink(missing_ok=True)

    async def start_and_drain_previous(
        self, descriptors: Mapping[str, int], before_drain: Callable[[], Awaitable[None]]
    ) -> None:
        """Start a process with the current files, then drain the old one. If this raises Unavailable, the old one stays active."""
        with ExitStack() as stack:
            listeners = {"ADMIN": self._listen_unix(_PENDING_SOCKET)}
            listeners |= {
                name: self._listen_unix(f"{CHROOT_DIR}/{_PENDING_SOCKET}-{path}", HAPROXY_UID)
                for name, path in INTERNAL_SOCKETS.items()
            }
            fds = {name: stack.enter_context(sock).fileno() for name, sock in listeners.items()}
            child, output_fd = self._spawn({**descriptors, **fds})
        if not self.pid:
            self._switch_internal_sockets()
        with closing(await _StartupOutput.capture(output_fd)) as output:
            try:
                async with asyncio.timeout(START_TIMEOUT + self._count_listed() * _START_TIME_PER_CERTIFICATE):
                    await HAProxyClient(self._directory / _PENDING_SOCKET).get_pid(None)
            except (Unavailable, TimeoutError):
                child.kill()
                child.wait()
                raise Unavailable(await output.first_alert()) from None
        await before_drain()
        (self._directory / _PENDING_SOCKET).rename(self._directory / f"{child.pid}.sock")
        if old_pid := self.pid:
            self._switch_internal_sockets()
        self.drain_active()
        self.pid, self._children[child.pid] = child.pid, child
        self._watch_exit(child.pid)
        if old_pid:
            await self._wait_until_not_accepting(old_pid)

    async def _wait_until_not_accepting(self, pid: int) -> None:
        """Wait until the old process has closed its sockets. Until then it accepts connections, but lacks the new certificates."""
        with suppress(Unavailable, TimeoutError):
            async with asyncio.timeout(RESPONSE_TIMEOUT):
                while await self.runtime_api(pid).get_pid():  # noqa: ASYNC110 (there is no event to wait for)
                    await asyncio.sleep(_POLL_INTERVAL)

    def _switch_internal_sockets(self) -> None:
        """Point the internal sockets at the new process, for forward-auth requests and late requests from draining processes."""
        for path in INTERNAL_SOCKETS.values():
            (self._directory / CHROOT_DIR / f"{_PENDING_SOCKET}-{path}").rename(self._directory / CHROOT_DIR / path)

    def drain_active(self) -> None:
        """Drain the active process, and terminate the oldest draining ones above the limit."""
        if self.pid:
            self.draining.append(self.pid)
            _send_signal(self.pid, signal.SIGUSR1)
        for pid in self.draining[: -compute_draining_limit(memory_bytes(), self._count_listed())]:
            _send_signal(pid, signal.SIGTERM)
        self.pid = 0

    def _count_listed(self) -> int:
        """Return how many certificates of listed hostnames each process loads."""
        return self.read_file(LISTED_CRT_LIST_FILE).count(b"\n")

    def drain_and_delete_files(self) -> None:
        """Stop the active process and delete HAProxy's directory."""
        self.drain_active()
        while os.path.ismount(self._directory):
            unmount(str(self._directory), MNT_DETACH)
        shutil.rmtree(self._directory, ignore_errors=True)

    def _watch_exit(self, pid: int) -> None:
        def handle_exit() -> None:
            if child := self._children.pop(pid, None):
                child.wait()
            (self._directory / f"{pid}.sock").unlink(missing_ok=True)
            if pid in self.draining:
                self.draining.remove(pid)
            if self.pid == pid:
                self.pid = 0
                self._on_exit()

        on_process_exit(pid, handle_exit)

    def _spawn(self, descriptors: Mapping[str, int]) -> tuple[subprocess.Popen[bytes], int]:
        """Start HAProxy and return the process and the read end of its output pipe."""
        _, fd_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        capacity = compute_capacity(memory_bytes(), fd_limit)
        variables = {name: str(number) for name, number in descriptors.items()}
        read_fd, write_fd = os.pipe()
        try:
            child = subprocess.Popen(
                [PROGRAM, "-db", "-f", str(self._directory / CONFIG_FILE)],
                cwd=self._directory,
                env={"PATH": os.environ.get("PATH", os.defpath), "CONNECTIONS": str(capacity), **variables},
                pass_fds=[*descriptors.values()],
                stdin=subprocess.DEVNULL,
                stdout=write_fd,
                stderr=write_fd,
                start_new_session=True,
            )
        finally:
            os.close(write_fd)
        return child, read_fd

    def listen_in_chroot(self, name: str) -> socket.socket:
        """Open a socket to which only HAProxy can connect. Raises OSError."""
        self.write_files({})
        return self._listen_unix(f"{CHROOT_DIR}/{name}", HAPROXY_UID)

    def _listen_unix(self, name: str, user: int = 0) -> socket.socket:
        path = self._directory / name
        path.unlink(missing_ok=True)
        sock = socket.socket(socket.AF_UNIX)
        sock.bind(str(path))
        path.chmod(0o600)
        os.chown(path, user, user)
        sock.listen(64)
        return sock


def compute_draining_limit(memory: int, certificates: int) -> int:
    """Return how many processes can drain. Their copies of the listed hostnames' certificates get a quarter of the memory."""
    limit = max(_BASE_DRAINING_LIMIT, memory // _MEMORY_PER_DRAINING_PROCESS)
    affordable = memory // 4 // max(1, certificates * _MEMORY_PER_CERTIFICATE)
    return max(_MIN_DRAINING_LIMIT, min(limit, affordable))


def _send_signal(pid: int, signum: signal.Signals) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, signum)


def parse_first_alert(output: str) -> str:
    """Return the first ALERT message in HAProxy's output. If it introduces a list of errors, append the first of them."""
    match = re.search(r"\[ALERT\].*? : (.*)(?:\n[ \t]+(.+))?", output)
    return " ".join(filter(None, match.groups())) if match else "HAProxy failed to start"


class _StartupOutput:
    """Captures a process's output during startup. Later output is discarded."""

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
        """Wait for the process to exit and return its first ALERT message."""
        return parse_first_alert((await self._reader.read()).decode(errors="replace"))

    def close(self) -> None:
        self._transport.close()
