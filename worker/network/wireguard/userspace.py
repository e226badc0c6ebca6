"""Runs wireguard-go if the kernel lacks WireGuard. The process outlives the daemon, and its TUN device outlives the process.

The device persists even when no process serves it, so the VXLAN devices bound to it remain and traffic cannot take another path. The
control socket identifies the serving process, so no state is stored. All calls block and must run in a pool thread.

wireguard-go writes packets one at a time, and each would traverse the firewall, VXLAN, bridge and TCP separately. The device therefore
coalesces each stream's packets (GRO), as kernel WireGuard does. The savings exceed the overhead of VXLAN, and two thirds of the ACKs
are eliminated.
"""

from __future__ import annotations

import fcntl
import os
import re
import select
import shutil
import signal
import struct
import subprocess
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import BinaryIO

from common.errors import Unavailable, Unsupported
from worker.network.kernel import links
from worker.network.wireguard import uapi
from worker.runtime.syscalls import open_detached_fs

PROGRAM = "wireguard-go"
_TUN = Path("/dev/net/tun")
_SET_INTERFACE, _SET_PERSISTENT = 0x400454CA, 0x400454CB
_IFF_TUN, _IFF_NAPI, _IFF_NO_PI = 0x1, 0x10, 0x1000
_GRO_FLUSH_TIMEOUT = 400_000  # nanoseconds that full TCP segments wait for the next; other packets are not delayed
_FIRST_BATCHING_RELEASE = "20230223"  # from this release on, wireguard-go opens the device with its own flags
_MAX_LOG_SIZE = 1 << 20  # bytes
_START_TIMEOUT, _STOP_TIMEOUT = 15.0, 2.0  # seconds

_children: dict[int, subprocess.Popen[bytes]] = {}  # started by this daemon and not yet reaped


def check_available() -> None:
    """Raise Unsupported if wireguard-go or /dev/net/tun is missing."""
    if shutil.which(PROGRAM) is None or not _TUN.exists():
        missing = f"{PROGRAM} (install the {PROGRAM} package)" if _TUN.exists() else f"{_TUN}"
        raise Unsupported(
            f"encrypted networks are unavailable on this node: the kernel does not support WireGuard, and {missing} is missing"
        )


def create_tun(interface: str) -> None:
    """Create a persistent TUN device. Raises as `check_available`."""
    check_available()
    with ExitStack() as stack:
        tun = _open_tun(stack, interface, _IFF_NO_PI)
        fcntl.ioctl(tun, _SET_PERSISTENT, 1)


def ensure_wireguard_go_running(interface: str, log: Path) -> bool:
    """Start wireguard-go unless it is running, and return whether it was started. Raises Unavailable with the process's output."""
    _reap()
    if uapi.wireguard_go_pid(interface):
        return False
    command = shutil.which(PROGRAM) or PROGRAM
    environment = {"PATH": os.defpath, "LOG_LEVEL": "error", "WG_PROCESS_FOREGROUND": "1"}
    with ExitStack() as stack:
        output = stack.enter_context(
            open(os.open(log, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_APPEND, 0o600), "wb")
        )
        if (tun_fd := _open_with_gro(stack, command, interface)) is not None:
            environment["WG_TUN_FD"] = str(tun_fd)
        try:
            child = subprocess.Popen(
                [command, interface],
                env=environment,
                pass_fds=[] if tun_fd is None else [tun_fd],
                cwd="/",
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        except OSError as error:
            raise Unavailable(f"failed to start {PROGRAM}: {error}") from None
    _children[child.pid] = child
    _await_socket(interface, child, log)
    return True


def trim_log(log: Path) -> None:
    """Truncate an oversized log. wireguard-go logs a line for every packet that it cannot route."""
    with suppress(FileNotFoundError):
        if log.stat().st_size > _MAX_LOG_SIZE:
            os.truncate(log, 0)


def remove_wireguard_go_device(interface: str) -> None:
    """Stop the process, then delete the device. Idempotent."""
    if pid := uapi.wireguard_go_pid(interface):
        _terminate(pid)
    _reap()
    links.remove_interface(interface)
    uapi.wireguard_socket_path(interface).unlink(missing_ok=True)


def _open_tun(stack: ExitStack, interface: str, flags: int) -> BinaryIO:
    tun = stack.enter_context(_TUN.open("r+b", buffering=0))
    fcntl.ioctl(tun, _SET_INTERFACE, struct.pack("16sH22x", interface.encode(), _IFF_TUN | flags))
    return tun


def _open_with_gro(stack: ExitStack, command: str, interface: str) -> int | None:
    """Open the device with GRO enabled and return the descriptor, or None if wireguard-go has to open the device itself."""
    try:
        output = subprocess.run([command, "--version"], capture_output=True, timeout=_START_TIMEOUT, check=False).stdout
        release = re.match(rb"wireguard-go v?0\.0\.(\d{8})\s", output)
        if release is None or release[1].decode() >= _FIRST_BATCHING_RELEASE:
            return None
        sysfs = open_detached_fs("sysfs")  # /sys may show the devices of another network namespace
        stack.callback(os.close, sysfs)
        Path(f"/proc/self/fd/{sysfs}/class/net/{interface}/gro_flush_timeout").write_text(str(_GRO_FLUSH_TIMEOUT))
        return _open_tun(stack, interface, _IFF_NAPI).fileno()  # these releases expect packet information
    except (OSError, subprocess.TimeoutExpired):
        return None


def _await_socket(interface: str, child: subprocess.Popen[bytes], log: Path) -> None:
    deadline = time.monotonic() + _START_TIMEOUT
    while uapi.wireguard_go_pid(interface) != child.pid:
        if child.poll() is not None or time.monotonic() > deadline:
            child.kill()
            child.wait()
            _children.pop(child.pid, None)
            raise Unavailable(
                f"{PROGRAM} failed to start on {interface}: {log.read_text(errors='replace').strip()[-500:]}"
            )
        time.sleep(0.01)


def _terminate(pid: int) -> None:
    with suppress(ProcessLookupError):
        descriptor = os.pidfd_open(pid)
        try:
            for number in (signal.SIGTERM, signal.SIGKILL):
                signal.pidfd_send_signal(descriptor, number)
                if select.select([descriptor], [], [], _STOP_TIMEOUT)[0]:
                    return
        finally:
            os.close(descriptor)


def _reap() -> None:
    for pid, child in list(_children.items()):
        if child.poll() is not None:
            del _children[pid]
