"""Adds latency between hosts on kernels without netem, using a process in the rack that holds frames back.

    sender's port ── nftables, netdev ingress: fwd ──▶ TAP "delay0" ──▶ this process ──▶ receiver's port

Only frames of delayed links pass through it, so other links keep the kernel's speed. Order within a link is preserved. It reads
the delays from the lab's faults.json at startup and on SIGHUP, and port names and MAC addresses from lab.json.
"""

from __future__ import annotations

import contextlib
import fcntl
import heapq
import os
import selectors
import signal
import socket
import struct
import sys
import time
from pathlib import Path
from typing import NamedTuple

import msgspec

from examples.lab.layout import Folder, HostAddress
from examples.lab.links import TAP, Faults, Link

_TUNSETIFF, _TAP_WITHOUT_HEADER = 0x400454CA, 0x1002
_MAC = struct.Struct("6s6s")
_HTB_MAJOR = 1 << 16  # HTB classes are 1:<sender's number>
_READ_BATCH_SIZE = 64  # frames to read before sending those that are due
_MAX_QUEUED_FRAMES = 20_000  # further frames are dropped, as by a full queue


class Frame(NamedTuple):
    """A delayed frame. The first two fields determine its position in the queue."""

    due: float
    order: int
    port: str
    priority: int  # selects this sender's class in the receiver's HTB
    data: bytes


class DelayQueue:
    """Holds frames from `put` until `pop_due` releases them. It does no I/O, and the caller supplies the time."""

    def __init__(self, hosts: list[HostAddress], faults: Faults) -> None:
        self._hosts = {bytes.fromhex(host.mac.replace(":", "")): host for host in hosts}
        self._queue: list[Frame] = []
        self._sequence = 0
        self.set_delays(faults)

    def set_delays(self, faults: Faults) -> None:
        """Apply new delays. Frames already queued keep theirs."""
        self._delays = {link: fault.delay / 1000 for link, fault in faults.entries if fault.delay}

    def put(self, data: bytes, now: float) -> None:
        target, source = (self._hosts.get(mac) for mac in _MAC.unpack_from(data))
        if target and source and len(self._queue) < _MAX_QUEUED_FRAMES:
            self._sequence += 1
            due = now + self._delays.get(Link(source.name, target.name), 0.0)
            heapq.heappush(self._queue, Frame(due, self._sequence, target.name, _HTB_MAJOR | source.number, data))

    def pop_due(self, now: float) -> list[Frame]:
        """Remove and return all frames that are due, in order."""
        out = []
        while self._queue and self._queue[0].due <= now:
            out.append(heapq.heappop(self._queue))
        return out

    def next_due_time(self) -> float | None:
        return self._queue[0].due if self._queue else None


def _open_tap() -> int:
    fd = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
    fcntl.ioctl(fd, _TUNSETIFF, struct.pack("16sH22x", TAP.encode(), _TAP_WITHOUT_HEADER))
    return fd


def _load_faults(folder: Folder) -> Faults:
    return msgspec.json.decode(folder.faults.read_bytes(), type=Faults)


class _FrameSender:
    def __init__(self) -> None:
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
        self._socket.setblocking(False)
        self._priority = -1

    def send(self, frame: Frame) -> None:
        if frame.priority != self._priority:
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, frame.priority)
            self._priority = frame.priority
        with contextlib.suppress(OSError):  # the receiver is off or its queue is full, so the frame is lost
            self._socket.sendto(frame.data, (frame.port, 0))


def main(path: str) -> None:
    """Run until killed. Prints "ready PID" once it can receive frames."""
    folder = Folder(Path(path))
    line = DelayQueue(folder.load().hosts(), _load_faults(folder))
    tap, out = _open_tap(), _FrameSender()
    wake, waker = socket.socketpair()
    waker.setblocking(False)
    signal.signal(signal.SIGHUP, lambda *_: None)
    signal.set_wakeup_fd(waker.fileno())
    # the pid in the machine's namespace, since /proc is still the machine's
    print(f"ready {os.readlink('/proc/self')}", flush=True)
    with selectors.DefaultSelector() as selector:
        selector.register(tap, selectors.EVENT_READ)
        selector.register(wake, selectors.EVENT_READ)
        while True:
            at = line.next_due_time()
            ready = {key.fd for key, _ in selector.select(None if at is None else max(0.0, at - time.monotonic()))}
            if wake.fileno() in ready:
                wake.recv(64)
                line.set_delays(_load_faults(folder))
            if tap in ready:
                _read_frames(tap, line)
            for frame in line.pop_due(time.monotonic()):
                out.send(frame)


def _read_frames(tap: int, line: DelayQueue) -> None:
    now = time.monotonic()
    for _ in range(_READ_BATCH_SIZE):
        try:
            line.put(os.read(tap, 65536), now)
        except BlockingIOError:
            return


if __name__ == "__main__":
    main(sys.argv[1])
