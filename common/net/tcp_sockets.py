"""Reads the TCP sockets and UDP listeners of a process's network namespace from /proc. The calls block, so run them in a thread."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address
from itertools import islice
from pathlib import Path
from typing import NamedTuple

ESTABLISHED, SYN_RECEIVED, FIN_WAIT1, LISTEN = "01", "03", "04", "0A"  # TCP states, as the kernel prints them
CLOSE_WAIT = "08"
_UNCONNECTED = "07"  # the state of a UDP socket that receives from any peer


class TcpSocket(NamedTuple):
    state: str
    local_address: IPv4Address | IPv6Address
    local_port: int
    remote_address: IPv4Address | IPv6Address
    inode: int = 0
    remote_port: int = 0
    uid: int | None = None


def process_net_dir(pid: int) -> Path:
    return Path(f"/proc/{pid}/net")


def read_tcp_sockets(net_dir: Path, *, listening: bool) -> list[TcpSocket]:
    """Return either the listening sockets or the connections. The result is empty if the process has exited."""
    sockets: list[TcpSocket] = []
    for name in ("tcp", "tcp6"):
        with suppress(FileNotFoundError, ProcessLookupError):
            sockets += _read_table(net_dir / name, listening)
    return sockets


def read_udp_listeners(net_dir: Path) -> list[TcpSocket]:
    """Return the unconnected UDP sockets, whose tables have the same format."""
    sockets: list[TcpSocket] = []
    for name in ("udp", "udp6"):
        with suppress(FileNotFoundError, ProcessLookupError):
            sockets += _read_table(net_dir / name, listening=False)
    return [each for each in sockets if each.state == _UNCONNECTED]


def read_own_connections(pid: int) -> list[TcpSocket]:
    """Return the connections that the process itself has open."""
    targets = set()
    with suppress(FileNotFoundError, ProcessLookupError):
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            with suppress(FileNotFoundError):
                targets.add(descriptor.readlink().name)
    connections = read_tcp_sockets(process_net_dir(pid), listening=False)
    return [connection for connection in connections if f"socket:[{connection.inode}]" in targets]


def _read_table(path: Path, listening: bool) -> Iterator[TcpSocket]:
    with path.open() as table:
        for line in islice(table, 1, None):
            fields = line.split()
            if (fields[3] == LISTEN) == listening:
                yield _parse_socket(fields)
            elif listening:
                return  # listeners come first, and a busy server has thousands of connections


def _parse_socket(fields: list[str]) -> TcpSocket:
    local, local_port = fields[1].split(":")
    remote, remote_port = fields[2].split(":")
    return TcpSocket(
        state=fields[3],
        local_address=_parse_address(local),
        local_port=int(local_port, 16),
        remote_address=_parse_address(remote),
        inode=int(fields[9]),
        remote_port=int(remote_port, 16),
        uid=int(fields[7]),
    )


def _parse_address(text: str) -> IPv4Address | IPv6Address:
    """Parse an address that is printed as 32-bit words in host byte order."""
    packed = b"".join(int(text[n : n + 8], 16).to_bytes(4, sys.byteorder) for n in range(0, len(text), 8))
    if len(packed) == 4:
        return IPv4Address(packed)
    address = IPv6Address(packed)
    return address.ipv4_mapped or address
