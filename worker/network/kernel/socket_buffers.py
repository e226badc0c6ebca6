"""Enlarges socket buffers past the host's limits. In a user namespace, the kernel allows that only up to those limits."""

from __future__ import annotations

import socket

_SO_SNDBUFFORCE = 32
_SO_RCVBUFFORCE = 33


def set_send_buffer(sock: socket.socket, size: int) -> None:
    _set_buffer(sock, _SO_SNDBUFFORCE, socket.SO_SNDBUF, size)


def set_receive_buffer(sock: socket.socket, size: int) -> None:
    _set_buffer(sock, _SO_RCVBUFFORCE, socket.SO_RCVBUF, size)


def _set_buffer(sock: socket.socket, forced_option: int, limited_option: int, size: int) -> None:
    try:
        sock.setsockopt(socket.SOL_SOCKET, forced_option, size)
    except PermissionError:
        sock.setsockopt(socket.SOL_SOCKET, limited_option, size)
