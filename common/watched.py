"""Connections between nodes over which nothing may come for long, as a log that is followed: they end soon after the other host is gone."""

from __future__ import annotations

import socket
import struct
from contextlib import suppress
from typing import Any

KEEPALIVE_SETTINGS = (
    2,
    1,
    3,
)  # seconds until a silent host is asked whether it is there, between questions, and how many

MAX_RETRANSMITS = 5  # packets, each sent after twice the time: some seconds


def enable_keepalive(connection: socket.socket) -> None:
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in zip(
        (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT), KEEPALIVE_SETTINGS, strict=True
    ):
        connection.setsockopt(socket.IPPROTO_TCP, option, value)


def keepalive_socket(info: tuple[Any, ...]) -> socket.socket:
    """For aiohttp's connectors."""
    made = socket.socket(*info[:3])
    enable_keepalive(made)
    return made


def is_peer_unresponsive(connection: socket.socket) -> bool:
    """Whether the other host has left several packets in a row without an answer: the kernel would go on for a quarter of an hour.

    While something is to be sent, nobody asks a silent host whether it is there.
    """
    try:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 4)
    except OSError:  # it is closed, or on this machine
        return False
    _, _, retransmits, probes = info
    return max(retransmits, probes) >= MAX_RETRANSMITS


def reset_on_close(connection: socket.socket | None) -> None:
    """For one of which all that counts was read: the other side hears of its end at once, even where it takes nothing more."""
    if connection is not None:
        with suppress(OSError):  # it is closed already
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
