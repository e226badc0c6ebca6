"""Makes published ports visible to Lima and WSL, which forward only listening sockets from their virtual machine to the laptop.

The firewall redirects connections before they reach the listener. Those that it does not redirect must be refused, as they are on a
closed port, so the listener is bound to an interface that does not exist: the kernel lists it, but never matches a packet to it.

While the daemon is stopped, a `sleep` process holds the listeners, because the forwarders would drop a port that disappears.
"""

from __future__ import annotations

import os
import platform
import signal
import socket
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import structlog

from worker.runtime.syscalls import dup_from_process

_SO_BINDTOIFINDEX = 62
_UNUSED_INTERFACE_INDEX = (1 << 31) - 1
_DESCRIPTORS_VARIABLE = "SHOAL_PORT_LISTENERS"
_LIMA_METADATA = Path("/mnt/lima-cidata")

log = structlog.get_logger()


def listen_without_accepting(sock: socket.socket) -> None:
    """Put a bound TCP socket in the listening state, although connections to it are refused."""
    with suppress(OSError):  # the port is still reserved and forwarded
        sock.setsockopt(socket.SOL_SOCKET, _SO_BINDTOIFINDEX, _UNUSED_INTERFACE_INDEX)
        sock.listen(1)


def is_listening(sock: socket.socket) -> bool:
    return bool(sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN))


def is_lima_or_wsl() -> bool:
    return "microsoft" in platform.release().lower() or _LIMA_METADATA.is_dir()


class ListenerKeeper:
    """Passes listeners from one daemon to the next. `pid_file` identifies the process that holds them in between."""

    def __init__(self, pid_file: Path) -> None:
        self._pid_file = pid_file

    def hand_over(self, listeners: Collection[socket.socket]) -> None:
        """Start the process if this is a Lima or WSL machine. The caller must then close its own descriptors."""
        if not listeners or not is_lima_or_wsl():
            return
        for sock in listeners:
            sock.set_inheritable(True)
        environment = {_DESCRIPTORS_VARIABLE: ",".join(str(sock.fileno()) for sock in listeners)}
        streams = [(os.POSIX_SPAWN_OPEN, fd, os.devnull, os.O_RDWR, 0) for fd in range(3)]
        pid = 0
        try:
            pid = os.posix_spawnp("sleep", ["sleep", "infinity"], environment, file_actions=streams, setsid=True)
            self._pid_file.write_text(str(pid))
        except OSError as error:
            log.warning("published ports are not forwarded to the laptop until the daemon starts", error=str(error))
            if pid:  # the next daemon could not find it, and its ports would stay in use
                os.kill(pid, signal.SIGKILL)

    def take_over(self) -> list[socket.socket]:
        """Stop the process, if there is one, and return its listeners."""
        listeners = []
        with suppress(OSError, ValueError):
            pid = int(self._pid_file.read_text())
            name, _, descriptors = Path(f"/proc/{pid}/environ").read_text().rstrip("\0").partition("=")
            if name == _DESCRIPTORS_VARIABLE:  # otherwise the process has exited and its ID was reused
                try:
                    listeners = [socket.socket(fileno=dup_from_process(pid, int(fd))) for fd in descriptors.split(",")]
                finally:
                    os.kill(pid, signal.SIGKILL)
        self._pid_file.unlink(missing_ok=True)
        return listeners
