"""Encodes netlink messages and attributes, and provides a blocking socket that sends them in batches.

A socket stays in the network namespace in which it was opened, even if its thread switches later. This module handles only
framing. The message types are in worker/network/kernel/rtnl.py, worker/network/kernel/conntrack.py,
worker/network/kernel/sock_diag.py and worker/network/wireguard/genetlink.py.
"""

from __future__ import annotations

import errno
import os
import socket
import struct
import threading
from collections.abc import Collection, Iterator, Sequence
from contextlib import nullcontext
from types import TracebackType

NETLINK_ROUTE = 0
NETLINK_SOCK_DIAG = 4
NETLINK_NETFILTER = 12
NETFILTER_OPEN_LOCK = threading.Lock()  # see worker/network/kernel/low_fds.py

REQUEST, ACK, DUMP = 0x1, 0x4, 0x300
EXCL, CREATE, REPLACE = 0x200, 0x400, 0x100

_HEADER = struct.Struct("=IHHII")
_ATTRIBUTE = struct.Struct("=HH")
_ERROR, _DONE = 2, 3
_BATCH_BEGIN, _BATCH_END = 0x10, 0x11
_NESTED = 0x8000
_TYPE_MASK = 0x3FFF
_SOL_NETLINK, _CAP_ACK = 270, 10
_RECEIVE_SIZE = 1 << 18
_MAX_MESSAGES_PER_WRITE = 200  # more acks would overflow a default-size socket buffer


def netlink_attribute(kind: int, data: bytes) -> bytes:
    length = 4 + len(data)
    return _ATTRIBUTE.pack(length, kind) + data + b"\0" * (-length % 4)


def nested_attribute(kind: int, *parts: bytes) -> bytes:
    return netlink_attribute(kind | _NESTED, b"".join(parts))


def string_attribute(kind: int, value: str) -> bytes:
    return netlink_attribute(kind, value.encode() + b"\0")


def u32_attribute(kind: int, value: int) -> bytes:
    return netlink_attribute(kind, struct.pack("=I", value))


def u8_attribute(kind: int, value: int) -> bytes:
    return netlink_attribute(kind, bytes((value,)))


def parse_netlink_attributes(data: bytes) -> dict[int, bytes]:
    """Decode attributes into a dict by type. If a type repeats, the last value wins."""
    return dict(iter_netlink_attributes(data))


def iter_netlink_attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield (type, value) for each attribute. Use this for lists, which repeat a type."""
    offset = 0
    while offset + 4 <= len(data):
        length, kind = _ATTRIBUTE.unpack_from(data, offset)
        if length < 4:
            break
        yield kind & _TYPE_MASK, data[offset + 4 : offset + length]
        offset += (length + 3) & ~3


class NetlinkMessage:
    """Holds a request's type, body and any flags in addition to REQUEST and ACK."""

    __slots__ = ("body", "flags", "kind")

    def __init__(self, kind: int, body: bytes, flags: int = 0) -> None:
        self.kind, self.body, self.flags = kind, body, flags

    def pack(self, sequence: int, flags: int) -> bytes:
        data = _HEADER.pack(16 + len(self.body), self.kind, flags | self.flags, sequence, 0) + self.body
        return data + b"\0" * (-len(data) % 4)


class NetlinkSocket:
    """Wraps a blocking netlink socket in the calling thread's namespace. It is a context manager and is not thread-safe."""

    def __init__(self, protocol: int = NETLINK_ROUTE) -> None:
        with NETFILTER_OPEN_LOCK if protocol == NETLINK_NETFILTER else nullcontext():
            self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, protocol)
        try:
            self._socket.bind((0, 0))
            self._socket.setsockopt(_SOL_NETLINK, _CAP_ACK, 1)
        except BaseException:
            self._socket.close()
            raise

    def __enter__(self) -> NetlinkSocket:
        return self

    def __exit__(self, *exception: type[BaseException] | BaseException | TracebackType | None) -> None:
        self.close()

    def close(self) -> None:
        self._socket.close()

    def send(self, *messages: NetlinkMessage) -> None:
        """Send the messages in one write and wait for all acks. Raises OSError for the first failure; later messages are still applied."""
        first = next(filter(None, self._exchange(messages)), 0)
        if first:
            raise OSError(first, os.strerror(first))

    def _exchange(self, messages: Sequence[NetlinkMessage]) -> list[int]:
        """Send the messages in one write and return the errno of each, with 0 for success."""
        self._socket.send(b"".join(m.pack(number, REQUEST | ACK) for number, m in enumerate(messages)))
        codes: list[int] = []
        while len(codes) < len(messages):
            codes += [-struct.unpack_from("=i", payload)[0] for kind, payload in self._receive() if kind == _ERROR]
        return codes

    def send_many(self, messages: Sequence[NetlinkMessage], ignore: Collection[int] = ()) -> None:
        """Send any number of messages, in chunks whose acks fit in the socket buffer.

        All messages are attempted. Raises OSError for the first errno that is not in `ignore`.
        """
        first = 0
        for start in range(0, len(messages), _MAX_MESSAGES_PER_WRITE):
            for code in self._exchange(messages[start : start + _MAX_MESSAGES_PER_WRITE]):
                if code and code not in ignore:
                    first = first or code
        if first:
            raise OSError(first, os.strerror(first))

    def send_batch(self, subsystem: int, *messages: NetlinkMessage) -> None:
        """Send the messages to nf_tables as one atomic transaction. Raises OSError."""
        header = struct.pack(">BBH", 0, 0, subsystem)
        begin, end = (NetlinkMessage(kind, header).pack(0, REQUEST) for kind in (_BATCH_BEGIN, _BATCH_END))
        packed = [message.pack(number, REQUEST) for number, message in enumerate(messages, 1)]
        self._socket.send(b"".join((begin, *packed, end)))
        if errors := list(self._read_batch_errors()):
            raise OSError(errors[0], os.strerror(errors[0]))

    def _read_batch_errors(self) -> Iterator[int]:
        """Yield the errno of each failed message. The kernel processes a batch synchronously, so all errors are already queued."""
        while True:
            try:
                replies = self._receive(socket.MSG_DONTWAIT)
                yield from (-struct.unpack_from("=i", payload)[0] for kind, payload in replies if kind == _ERROR)
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno != errno.ENOBUFS:  # after an overflow, still read the errors that fit
                    raise

    def dump(self, message: NetlinkMessage) -> Iterator[bytes]:
        self._socket.send(message.pack(0, REQUEST | DUMP))
        while True:
            for kind, payload in self._receive():
                if kind == _DONE:
                    return
                if kind == _ERROR:
                    code = -struct.unpack_from("=i", payload)[0]
                    raise OSError(code, os.strerror(code))
                yield payload

    def get(self, message: NetlinkMessage) -> bytes:
        """Send a get request and return the response payload. Raises OSError (ENODEV if a link does not exist)."""
        self._socket.send(message.pack(0, REQUEST))
        for kind, payload in self._receive():
            if kind == _ERROR:
                code = -struct.unpack_from("=i", payload)[0]
                raise OSError(code, os.strerror(code))
            return payload
        raise OSError("empty netlink response")

    def _receive(self, flags: int = 0) -> Iterator[tuple[int, bytes]]:
        data, offset = self._socket.recv(_RECEIVE_SIZE, flags), 0
        while offset + 16 <= len(data):
            length, kind, _, _, _ = _HEADER.unpack_from(data, offset)
            yield kind, data[offset + 16 : offset + length]
            offset += (length + 3) & ~3
