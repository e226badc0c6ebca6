"""Simulates a host with a network namespace, for tests that run daemon components in the test process.

    outside namespace (10.214.1.1, fd00:214:1::1) ── veth ── host's namespace (10.214.1.2, fd00:214:1::2)

The test's main thread is in the host's namespace while the context is open. `socket_in` creates sockets in any namespace, so
servers and clients need no extra processes.
"""

import asyncio
import os
import socket
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

from tests.harness.machine import run, run_in_netns
from worker.network.kernel import namespaces

_TIMEOUT = 5.0


class Host:
    """Holds the paths of the two namespaces and the addresses at both ends of the veth pair."""

    address = "10.214.1.2"
    address6 = "fd00:214:1::2"
    outside_address = "10.214.1.1"
    outside_address6 = "fd00:214:1::1"

    def __init__(self, name: str) -> None:
        self.names = (f"shn-{name}", f"shn-{name}-out")
        self.inside, self.outside = (Path("/run/netns") / name for name in self.names)


@contextmanager
def host() -> Iterator[Host]:
    test_host = Host(os.urandom(3).hex())
    original_netns = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    try:
        _create_namespaces(test_host)
        _enter(test_host.inside)
        yield test_host
    finally:
        namespaces._libc.setns(original_netns, 0)
        os.close(original_netns)
        for name in test_host.names:
            run("ip", "netns", "del", name, check=False)


def _create_namespaces(test_host: Host) -> None:
    inside, outside = test_host.names
    for name in test_host.names:
        run("ip", "netns", "add", name)
        run("ip", "-n", name, "link", "set", "lo", "up")
    run("ip", "-n", inside, "link", "add", "eth0", "type", "veth", "peer", "name", "eth0", "netns", outside)
    ends = (
        (inside, test_host.address, test_host.address6),
        (outside, test_host.outside_address, test_host.outside_address6),
    )
    for name, address, address6 in ends:
        run("ip", "-n", name, "addr", "add", f"{address}/24", "dev", "eth0")
        run("ip", "-n", name, "addr", "add", f"{address6}/64", "dev", "eth0", "nodad")
        run("ip", "-n", name, "link", "set", "eth0", "up")
    run("ip", "-n", inside, "route", "add", "default", "via", test_host.outside_address)
    run("ip", "-n", inside, "-6", "route", "add", "default", "via", test_host.outside_address6)


def _enter(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        assert namespaces._libc.setns(descriptor, 0) == 0
    finally:
        os.close(descriptor)


def in_namespace(path: Path, *command: str) -> str:
    return run("nsenter", f"--net={path}", "--", *command)


def socket_in(path: Path, address: str = "", *, udp: bool = False, version: int = 4) -> socket.socket:
    """Create a non-blocking socket in the namespace. If `address` ("host:port") is given, bind it and, for TCP, listen."""

    def create_socket() -> socket.socket:
        family = socket.AF_INET if version == 4 else socket.AF_INET6
        sock = socket.socket(family, socket.SOCK_DGRAM if udp else socket.SOCK_STREAM)
        sock.setblocking(False)
        if address:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            bind, _, port = address.rpartition(":")
            sock.bind((bind, int(port)))
            if not udp:
                sock.listen(64)
        return sock

    return run_in_netns(path, create_socket)


@asynccontextmanager
async def greeter(path: Path, name: str, port: int = 80, *, version: int = 4) -> AsyncIterator[None]:
    """Run a TCP server in the namespace that sends "NAME CLIENT-ADDRESS" to every client."""

    async def greet(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(f"{name} {writer.get_extra_info('peername')[0]}".encode())
        writer.close()

    listener = socket_in(path, f"{'0.0.0.0' if version == 4 else '::'}:{port}", version=version)
    server = await asyncio.start_server(greet, sock=listener)
    try:
        yield
    finally:
        server.close()
        await server.wait_closed()


async def call_greeter(path: Path, address: str, port: int = 80, *, timeout: float = _TIMEOUT) -> tuple[str, str]:
    """Connect to a greeter from a namespace, and return its name and the client address it saw. Raises OSError or TimeoutError."""
    sock = socket_in(path, version=6 if ":" in address else 4)
    with sock:
        async with asyncio.timeout(timeout):
            loop = asyncio.get_running_loop()
            await loop.sock_connect(sock, (address, port))
            data = b""
            while part := await loop.sock_recv(sock, 4096):
                data += part
    name, _, client_address = data.decode().partition(" ")
    return name, client_address


async def is_unreachable(path: Path, address: str, port: int = 80, *, timeout: float = 0.4) -> bool:
    try:
        await call_greeter(path, address, port, timeout=timeout)
    except (OSError, TimeoutError):
        return True
    return False
