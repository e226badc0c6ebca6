"""Bridges files and sockets with threads, for Windows, where `select` accepts only sockets and child processes only files."""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from threading import Thread
from typing import IO

_READ_SIZE = 64 * 1024


def bridge_descriptor(descriptor: int) -> socket.socket:
    """Return a socket that yields the data of a file descriptor."""
    reader, writer = socket.socketpair()
    start_copy_to_socket(open(descriptor, "rb", buffering=0, closefd=False), writer)  # noqa: SIM115
    return reader


def start_copy_to_socket(source: IO[bytes], target: socket.socket) -> None:
    """Copy in the background until `source` ends or `target` fails, then close both."""

    def copy() -> None:
        with suppress(OSError), source, target:
            try:
                while data := os.read(source.fileno(), _READ_SIZE):
                    target.sendall(data)
            finally:
                target.shutdown(socket.SHUT_WR)

    Thread(target=copy, daemon=True).start()


def start_copy_from_socket(source: socket.socket, target: IO[bytes]) -> None:
    """Copy in the background until `source` ends or the unbuffered `target` fails, then close both."""

    def copy() -> None:
        with suppress(OSError), source, target:
            while data := source.recv(_READ_SIZE):
                while data:
                    data = data[target.write(data) :]

    Thread(target=copy, daemon=True).start()
