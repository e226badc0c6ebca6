"""Enables the dashboard's domain with a certificate from Pebble, and provides an HTTPS client for it.

    with dashboard_domain(shoald, tmp_path) as client:  # or lab_dashboard_domain(lab, tmp_path)
        assert client.request("GET", "/info", token=token).status == 200

A browser that runs in `client.netns` needs `client.browser_arguments`.
"""

from __future__ import annotations

import http.client
import json
import socket
import ssl
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NamedTuple

from common.protocol.domain_listener import DOMAIN_LISTENER_PATH
from examples.lab.host import Host
from examples.lab.layout import OUTSIDE
from tests.harness import api
from tests.harness.daemon import Daemon
from tests.harness.lab import ClusterLab
from tests.harness.machine import run_in_netns
from tests.harness.pebble import Pebble, pebble
from tests.harness.wait import until

HOSTNAME = "dash.example.com"
DOMAIN_PATH = "/shoal/v1/cluster/dashboard"


class DomainResponse(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)


@dataclass(frozen=True)
class DomainClient:
    """Connects from the network namespace `netns` to the node at `address`. It verifies the certificate unless `roots` is empty.

    `source` is the address to connect from, and `preamble` is sent before the handshake.
    """

    netns: Path
    address: str
    roots: str
    hostname: str = HOSTNAME
    source: str = ""
    preamble: bytes = b""
    timeout: float = 30.0

    @property
    def url(self) -> str:
        return f"https://{self.hostname}"

    @property
    def browser_arguments(self) -> list[str]:
        return [f"--host-resolver-rules=MAP {self.hostname} {self.address}", "--ignore-certificate-errors"]

    def through(self, address: str) -> DomainClient:
        """Return a client that enters the cluster at another node."""
        return replace(self, address=address)

    def connect_tcp(self, port: int = 443) -> socket.socket:
        source = (self.source, 0) if self.source else None
        sock = run_in_netns(self.netns, lambda: socket.create_connection((self.address, port), self.timeout, source))
        sock.sendall(self.preamble)
        return sock

    def connect_tls(self) -> ssl.SSLSocket:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if self.roots:
            context.load_verify_locations(cadata=self.roots)
        else:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        with self.connect_tcp() as sock:
            return context.wrap_socket(sock, server_hostname=self.hostname)

    @contextmanager
    def stream(
        self,
        method: str,
        path: str,
        body: object = None,
        *,
        token: str = "",
        headers: Mapping[str, str] | None = None,
        plain: bool = False,
    ) -> Iterator[http.client.HTTPResponse]:
        """Send a request on a new connection, and yield the unread response. `body` is bytes or JSON. `plain` uses port 80."""
        sent = {"Host": self.hostname}
        if token:
            sent["Authorization"] = f"Bearer {token}"
        if body is not None:
            sent["Content-Type"] = "application/json"
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()

        with closing(http.client.HTTPConnection(self.hostname)) as connection:
            connection.sock = self.connect_tcp(80) if plain else self.connect_tls()
            connection.request(method, path, data, {**sent, **(headers or {})})
            with connection.getresponse() as response:
                yield response

    def request(self, method: str, path: str, body: object = None, **options: Any) -> DomainResponse:
        """Like `stream`, but read the whole response."""
        with self.stream(method, path, body, **options) as response:
            return DomainResponse(response.status, response.headers, response.read())

    @contextmanager
    def websocket(self, path: str, token: str) -> Iterator[ssl.SSLSocket]:
        """Open a WebSocket and yield its connection, for `send_message`, `read_until` and `wait_until_closed`."""
        headers = (
            f"GET {path} HTTP/1.1",
            f"Host: {self.hostname}",
            f"Authorization: Bearer {token}",
            "Connection: Upgrade",
            "Upgrade: websocket",
            "Sec-WebSocket-Version: 13",
            f"Sec-WebSocket-Key: {'A' * 22}==",
        )
        with self.connect_tls() as sock:
            sock.sendall(("\r\n".join(headers) + "\r\n\r\n").encode())
            head = read_until(sock, b"\r\n\r\n")
            assert b" 101 " in head, head
            yield sock

    def find_audit_record(self, text: str, **options: Any) -> Any:
        """Wait for the first record of the cluster's audit log that contains the text."""
        with self.stream("GET", "/shoal/v1/cluster/audit?since=1", **options) as records:
            return next(json.loads(line) for line in records if text.encode() in line)

    def is_served(self) -> bool:
        try:
            return self.request("GET", "/").status == 302
        except (OSError, http.client.HTTPException):
            return False

    def wait_until_served(self, timeout: float = 90) -> None:
        until(self.is_served, f"{self.address} serves {self.hostname} with its certificate", timeout=timeout)


def send_message(websocket: ssl.SSLSocket, data: bytes) -> None:
    """Send a binary message of at most 125 bytes, with a mask of zeros."""
    websocket.sendall(bytes((0x82, 0x80 | len(data), 0, 0, 0, 0)) + data)


def read_until(sock: socket.socket, end: bytes) -> bytes:
    received = b""
    while not received.endswith(end):
        byte = sock.recv(1)
        assert byte, f"the connection closed after {received!r}"
        received += byte
    return received


def wait_until_closed(sock: socket.socket) -> None:
    """Discard data until the other side closes the connection. Raises TimeoutError."""
    with suppress(ConnectionError, ssl.SSLError):
        while sock.recv(1 << 16):
            pass


def read_key_line(manager: Host) -> bytes:
    """Return a line of the domain's private key, as the manager sends it to its daemon."""
    stream = f"curl -sN -m 2 --unix-socket $(find /run/shoal -name manager.sock) http://m{DOMAIN_LISTENER_PATH}; true"
    config = json.loads(manager.run("sh", "-c", stream).splitlines()[0])
    return str(config["key_and_chain"]).splitlines()[2].encode()


def memory_contains(host: Host, needle: bytes) -> bool:
    """Search the writable memory of the host's daemon."""
    assert host.shoald is not None
    with open(f"/proc/{host.shoald.pid}/maps") as maps, open(f"/proc/{host.shoald.pid}/mem", "rb", 0) as memory:
        for bounds, permissions, *_ in map(str.split, maps.readlines()):
            start, end = (int(text, 16) for text in bounds.split("-"))
            with suppress(OSError):  # unmapped since
                memory.seek(start if permissions == "rw-p" else 0)
                if permissions == "rw-p" and needle in memory.read(end - start):
                    return True
    return False


@contextmanager
def dashboard_domain(shoald: Daemon, folder: Path, hostname: str = HOSTNAME) -> Iterator[DomainClient]:
    """Serve the domain on one daemon during the block. The client connects from the daemon's outside namespace."""
    with pebble(folder, prefix=tuple(shoald.inside())) as ca:
        client = DomainClient(Path("/run/netns", shoald.outside), shoald.address, ca.fetch_issuing_root(), hostname)
        with _enabled(shoald.socket, ca, client):
            yield client


@contextmanager
def lab_dashboard_domain(
    lab: ClusterLab, folder: Path, hostname: str = HOSTNAME, entries: Sequence[Host] = ()
) -> Iterator[DomainClient]:
    """Serve the domain in a lab until the lab ends. The client connects from the lab's bridge to the last host.

    The lab's DNS server resolves the domain to that host too, or to the `entries`.
    """
    netns = Path(f"/proc/{lab.rack.require_init().pid}/ns/net")
    entry = lab.hosts[-1].ip
    with pebble(folder, prefix=("nsenter", f"--net={netns}", "--"), address=OUTSIDE, dns=53) as ca:
        ca.configure_dns("set-default-ipv4", ip=entry)
        if entries:
            ca.configure_dns("add-a", host=f"{hostname}.", addresses=[host.ip for host in entries])
        for host in lab.hosts:
            (host.root / "etc/resolv.conf").write_text(f"nameserver {OUTSIDE}\noptions timeout:1 attempts:1\n")
        client = DomainClient(netns, entry, ca.fetch_issuing_root(), hostname)
        _enable(Path(lab.managers[0].url.removeprefix("unix://")), ca, client)
        yield client


@contextmanager
def _enabled(api_socket: Path, ca: Pebble, client: DomainClient) -> Iterator[None]:
    try:
        _enable(api_socket, ca, client)
        yield
    finally:
        api.request_json(api_socket, DOMAIN_PATH, method="DELETE")


def _enable(api_socket: Path, ca: Pebble, client: DomainClient) -> None:
    settings = {"Directory": ca.directory, "Roots": ca.roots}
    api.request_json(api_socket, "/shoal/v1/cluster/web/settings", method="POST", body=settings)
    api.request_json(api_socket, DOMAIN_PATH, method="POST", body={"Hostname": client.hostname, "Allow": []})
    client.wait_until_served()
