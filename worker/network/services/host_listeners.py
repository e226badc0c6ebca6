"""Finds the ports on which the host's own processes listen. The calls block, so run them in a thread.

Shoal's processes, Docker's port proxies and containers do not count: a service is meant to replace them. A socket whose owner is
unknown, such as one of the kernel, counts.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from typing import NamedTuple

from common.net.tcp_sockets import read_tcp_sockets, read_udp_listeners

_DOCKER_PROGRAMS = frozenset({"docker-proxy", "dockerd", "rootlesskit"})
_RELAY_ARGUMENTS = b"\0-m\0shoal\0relay\0"
_PROC = Path("/proc")


class HostPort(NamedTuple):
    protocol: str
    number: int

    def __str__(self) -> str:
        return f"{self.number}/{self.protocol}"


def find_host_listeners(ports: Collection[HostPort], address: str = "") -> set[HostPort]:
    """Return those of the TCP and UDP `ports` that a host process occupies on `address`, or on any address if that is ""."""
    by_inode = {inode: port for port, bound, inode in _read_listeners() if port in ports and _overlaps(bound, address)}
    if not by_inode:
        return set()

    replaceable = {target for process in _list_replaceable_processes() for target in _read_descriptors(process)}
    # An exiting process closes its sockets between the two reads, and would count as an unknown owner.
    remaining = {inode for _, _, inode in _read_listeners()}
    return {port for inode, port in by_inode.items() if inode in remaining and f"socket:[{inode}]" not in replaceable}


def _read_listeners() -> Iterator[tuple[HostPort, IPv4Address | IPv6Address, int]]:
    tables = _PROC / "self/net"
    for listener in read_tcp_sockets(tables, listening=True):
        yield HostPort("tcp", listener.local_port), listener.local_address, listener.inode
    for listener in read_udp_listeners(tables):
        yield HostPort("udp", listener.local_port), listener.local_address, listener.inode


def _overlaps(bound: IPv4Address | IPv6Address, address: str) -> bool:
    if not address or bound.is_unspecified:
        return True
    requested = ip_address(address)
    return requested.is_unspecified or requested == bound


def _list_replaceable_processes() -> Iterator[Path]:
    own = _PROC / "self"
    yield own

    network = (own / "ns/net").readlink()
    pids = (own / "ns/pid").readlink()
    for name in filter(str.isdecimal, os.listdir(_PROC)):
        process = _PROC / name
        with suppress(OSError):  # it has exited
            if (process / "ns/net").readlink() == network and _is_replaceable(process, pids):
                yield process


def _is_replaceable(process: Path, own_pid_namespace: Path) -> bool:
    is_container = (process / "ns/pid").readlink() != own_pid_namespace and _has_own_root(process)
    program = os.fsdecode((process / "comm").read_bytes()).strip()
    return is_container or program in _DOCKER_PROGRAMS or _RELAY_ARGUMENTS in (process / "cmdline").read_bytes()


def _has_own_root(process: Path) -> bool:
    """A sandboxed systemd unit can have a PID namespace too, but shares the host's files."""
    return not (process / "root").samefile("/")


def _read_descriptors(process: Path) -> Iterator[str]:
    with suppress(OSError):
        for descriptor in (process / "fd").iterdir():
            with suppress(OSError):
                yield os.readlink(descriptor)
