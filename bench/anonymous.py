"""Measures what requests without a credential cost on each port of one node, and how a flood of them delays its users.

For each port and kind of request, it reports the CPU time of the daemon and its manager together. All traffic stays in the node's
own network namespaces.
"""

from __future__ import annotations

import asyncio
import base64
import gzip
import json
import ssl
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.client import ApiClient
from bench.figure import BenchResult
from common.api.http_connection import MAX_PATH_LENGTH
from common.identity.requests import JOIN_PATH, RENEW_EXPIRED_PATH, ROOTS_PATH
from common.web.dashboard import DIST_DIR, SIGN_IN_PATH, TICKET_PATH
from tests.harness.certificates import CertificateAuthority
from tests.harness.daemon import Daemon, daemon
from tests.harness.dashboard_domain import HOSTNAME, dashboard_domain
from tests.harness.machine import run_in_netns
from worker.images.registry.auth import crypt

REPETITIONS = 3
FLOOD_CONNECTIONS = 100
FLOOD_SECONDS = 4.0
FLOOD_SOURCE = "127.0.0.2"
HEALTH_PORT = 8090
_BODY_SIZE = 60_000  # bytes; just under the limit for sign-ins and joins


@dataclass(frozen=True)
class Port:
    """`field_size` and `head_size` are the longest line and the most header bytes that the port reads from an anonymous client."""

    name: str
    number: int
    field_size: int
    head_size: int
    has_tls: bool = True


PORTS = (
    Port("api", 2376, 1_000_000, 4_000_000),
    Port("domain", 443, 32_000, 64_000),
    Port("manager", 2377, 60_000, 64_000),
    Port("peer", 7946, 60_000, 64_000),
    Port("registry", 5443, 60_000, 64_000),
    Port("health", HEALTH_PORT, 8000, 8000, has_tls=False),
)


@dataclass(frozen=True)
class Node:
    shoald: Daemon
    pids: tuple[int, int]
    token: str

    def read_cpu_seconds(self) -> float:
        """Return the CPU time of both processes, from the clocks that clock_getcpuclockid(3) would return."""
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids)


def main() -> Iterator[BenchResult]:
    with _run_node() as node:
        log_size = node.shoald.log.stat().st_size
        netns = Path("/run/netns", node.shoald.netns)
        yield from run_in_netns(netns, lambda: asyncio.run(_measure(node)))
        yield BenchResult(name="log_growth", value=(node.shoald.log.stat().st_size - log_size) / 1000, unit="kB")


@contextmanager
def _run_node() -> Iterator[Node]:
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        certificate, key = CertificateAuthority(directory / "registry").issue("server", use="server")
        (directory / "users").write_text(f"me:{crypt('secret', '$2y$10$abcdefghijklmnopqrstuu')}\n")
        flags = ["--audit-log", f"{directory}/audit", "--registry", "0.0.0.0:5443"]
        flags += ["--registry-users", f"{directory}/users", "--registry-cert", str(certificate)]
        with daemon(*flags, "--registry-key", str(key), new=True) as shoald:
            shoald.docker("swarm", "init", "--advertise-addr", shoald.address)
            shoald.stop()
            shoald.flags += ("--dashboard", "--hosts", shoald.url, "--hosts", "tcp://0.0.0.0:2376")
            shoald.start()
            _publish_health_port(shoald)
            user = shoald.call_api("/shoal/v1/cluster/users", "POST", body={"Name": "root", "Role": "admin"})
            with dashboard_domain(shoald, directory):
                manager_pid = shoald.manager_pid()
                assert shoald.process is not None
                assert manager_pid is not None
                yield Node(shoald, (shoald.process.pid, manager_pid), user["Token"])


def _publish_health_port(shoald: Daemon) -> None:
    port = {"TargetPort": 80, "PublishedPort": 8080, "Policy": "local", "HealthPort": HEALTH_PORT}
    spec = {
        "Name": "web",
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}},
        "Mode": {"Replicated": {"Replicas": 0}},
        "EndpointSpec": {"Ports": [port]},
    }
    shoald.call_api("/services/create", "POST", body=spec)


def _format(path: str, *headers: str, body: bytes | None = None) -> bytes:
    lines = [f"{'GET' if body is None else 'POST'} {path} HTTP/1.1", f"Host: {HOSTNAME}", *headers]
    if body is not None and "Transfer-Encoding: chunked" not in headers:
        lines.append(f"Content-Length: {len(body)}")
    return "\r\n".join([*lines, "", ""]).encode() + (body or b"")


def _format_chunked(path: str, chunk_size: int, count: int) -> bytes:
    chunk = b"%x\r\n%b\r\n" % (chunk_size, bytes(chunk_size))
    return _format(path, "Transfer-Encoding: chunked", body=chunk * count + b"0\r\n\r\n")


def _format_json(path: str, fields: dict[str, object], content_type: str = "application/json") -> bytes:
    return _format(path, f"Content-Type: {content_type}", body=json.dumps(fields, separators=(",", ":")).encode())


def _list_requests(port: Port) -> dict[str, bytes]:
    pairs = port.field_size // 2 - 100
    headers = [f"X-{number}: " + "a" * (port.head_size // 62 - 20) for number in range(60)]
    requests = {
        "handshake": b"",
        "short": _format("/info"),
        "malformed": bytes(port.field_size),
        "longest_path": _format("/v1.44/" + "/" * (MAX_PATH_LENGTH - 7)),
        "longest_line": _format("/" * port.field_size),
        "query": _format("/info?" + "a&" * pairs),
        "headers": _format("/info", *headers),
        "cookies": _format("/info", "Cookie: " + "a;" * pairs),
        "origin": _format("/info", "Origin: http://" + "[:" * pairs),
        "token": _format("/info", "Authorization: Bearer " + "aa" * pairs),
        "tiny_chunks": _format_chunked("/info", 1, port.head_size // 6),
        "gzip_body": _format("/info", "Content-Encoding: gzip", body=gzip.compress(bytes(50 << 20))),
        "pipelining": _format("/info") * 1000,
    }
    if port.name in ("api", "domain"):
        requests |= _list_sign_in_requests(pairs)
    if port.name == "domain":
        requests["webhook"] = _format("/hooks/shop", body=bytes(25 << 20))
        requests["webhook_chunks"] = _format_chunked("/hooks/shop", 128, 20_000)
    if port.name == "manager":
        requests |= _list_join_requests(pairs)
    if port.name == "registry":
        requests["password"] = _format("/v2/", f"Authorization: Basic {base64.b64encode(b'me:wrong').decode()}")
    return requests


def _list_sign_in_requests(pairs: int) -> dict[str, bytes]:
    fields: dict[str, object] = {"code": "", "verifier": "", "nonce": "", "redirect": f"https://{HOSTNAME}/dashboard/"}
    requests = {
        "ticket": _format("/info?ticket=wrong"),
        "ticket_query": _format(f"{TICKET_PATH}?" + "a&" * pairs, body=b""),
        "sign_in": _format_json(SIGN_IN_PATH, fields | _unknown_fields()),
        "content_type": _format_json(SIGN_IN_PATH, fields, 'application/json;a="' + ";;" * pairs),
    }
    files = [path for path in DIST_DIR.rglob("*") if path.is_file()]
    if files:  # otherwise the dashboard is not built
        largest = max(files, key=lambda path: path.stat().st_size).relative_to(DIST_DIR)
        requests["file"] = _format(f"/dashboard/{largest}")
        requests["gzip_file"] = _format(f"/dashboard/{largest}", "Accept-Encoding: gzip")
    return requests


def _list_join_requests(pairs: int) -> dict[str, bytes]:
    fields: dict[str, object] = {"token": "wrong", "csr": ""}
    pem = f"-----BEGIN CERTIFICATE-----\n{'A' * _BODY_SIZE}\n-----END CERTIFICATE-----\n"
    return {
        "roots": _format(ROOTS_PATH),
        "join": _format_json(JOIN_PATH, fields | _unknown_fields()),
        "content_type": _format_json(JOIN_PATH, fields, 'application/json;a="' + ";;" * pairs),
        "renewal": _format_json(RENEW_EXPIRED_PATH, {"csr": "", "expired": pem}),
    }


def _unknown_fields() -> dict[str, object]:
    return {str(number): 0 for number in range(_BODY_SIZE // 9)}


class _Client:
    def __init__(self, node: Node, port: Port, source: str) -> None:
        self._address = (node.shoald.address, port.number)
        self._source = source
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname = False
        tls.verify_mode = ssl.CERT_NONE
        self._options: dict[str, Any] = {"ssl": tls, "server_hostname": HOSTNAME} if port.has_tls else {}

    async def exchange(self, request: bytes) -> bytes:
        """Send the request on a new connection, and return the response, or nothing if the server aborts the connection."""
        reader, writer = await asyncio.open_connection(*self._address, local_addr=(self._source, 0), **self._options)
        try:
            writer.write(request)
            with suppress(OSError):
                return await reader.read() if request else b""
            return b""
        finally:
            writer.transport.abort()

    async def repeat(self, request: bytes) -> None:
        while True:
            with suppress(OSError):
                await self.exchange(request)


async def _measure(node: Node) -> list[BenchResult]:
    """Flood last, because the server is still busy with a flood's connections after it ends."""
    results = []
    for port in PORTS:
        results += await _measure_costs(node, port)
    for port in PORTS:
        results += await _measure_flood(node, port, [*_list_requests(port).values()])
    return results


async def _measure_costs(node: Node, port: Port) -> list[BenchResult]:
    client = _Client(node, port, FLOOD_SOURCE)
    results = []
    for kind, request in _list_requests(port).items():
        response = await client.exchange(request)  # also loads what the server imports lazily
        costs = []
        for _ in range(REPETITIONS):
            before = node.read_cpu_seconds()
            await client.exchange(request)
            costs.append(node.read_cpu_seconds() - before)
        cost = statistics.median(costs)
        results.append(BenchResult(name=f"{port.name}.{kind}", value=cost * 1000, unit="ms"))
        if response.startswith(b"HTTP/1.1 500"):
            print(f"{port.name}.{kind} caused an internal error: {response[-200:]!r}", file=sys.stderr)
    return results


async def _measure_flood(node: Node, port: Port, requests: list[bytes]) -> list[BenchResult]:
    """Send all kinds concurrently, while a user at another address opens new connections and pings the local socket."""
    flooder = _Client(node, port, FLOOD_SOURCE)
    user = _Client(node, port, node.shoald.address)
    user_request = _format("/_ping", f"Authorization: Bearer {node.token}", "Connection: close")
    local = ApiClient(node.shoald.socket)
    pings = []
    connections = []

    before = node.read_cpu_seconds()
    started_at = time.monotonic()
    async with asyncio.TaskGroup() as group:
        flood = [group.create_task(flooder.repeat(requests[n % len(requests)])) for n in range(FLOOD_CONNECTIONS)]
        while time.monotonic() < started_at + FLOOD_SECONDS:
            connecting_at = time.monotonic()
            assert await user.exchange(user_request)
            connections.append(time.monotonic() - connecting_at)
            pings.append(_time_ping(local))
            await asyncio.sleep(0.1)
        load = (node.read_cpu_seconds() - before) / (time.monotonic() - started_at)
        for task in flood:
            task.cancel()
    local.close()

    return [
        BenchResult(name=f"{port.name}.flood_cpu", value=load * 100, unit="%"),
        BenchResult(name=f"{port.name}.flood_slowest_ping", value=max(pings) * 1000, unit="ms"),
        BenchResult(name=f"{port.name}.flood_slowest_connect", value=max(connections) * 1000, unit="ms"),
    ]


def _time_ping(client: ApiClient) -> float:
    started_at = time.monotonic()
    client.ping()
    return time.monotonic() - started_at
