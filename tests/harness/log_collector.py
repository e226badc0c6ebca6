"""Supports tests of examples/log-collector with a stand-in for its base image, and an HTTPS server in place of the hosted service."""

import io
import json
import ssl
import tarfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import cycle
from pathlib import Path

from examples.lab.host import REPO
from tests.harness.certificates import CertificateAuthority
from tests.harness.images import archive, busybox_layer
from tests.harness.machine import run
from tests.harness.manual import parse_blocks
from tests.harness.netns import socket_in

EXAMPLE = REPO / "examples/log-collector"
GUIDE = "docs/guides/logs.md"
TOKEN = "example-token"
_PROGRAMS = REPO / ".venv/syslog-ng"


def read_guide_settings() -> str:
    """Return the daemon settings that the guide shows."""
    return next(block.text for block in parse_blocks(GUIDE) if block.language == "toml")


def write_base_image(ca: CertificateAuthority) -> Path:
    """Write an archive of debian:13-slim that already has Debian's syslog-ng, and trusts only `ca`."""
    run(str(REPO / "packaging/syslog-ng"), timeout=600)
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for directory in ("usr/lib", "usr/lib64", "usr/sbin", "usr/share/syslog-ng", "var/lib/syslog-ng"):
            if (_PROGRAMS / directory).exists():
                tar.add(_PROGRAMS / directory, directory)
        for name in ("lib", "lib64"):
            link = tarfile.TarInfo(name)
            link.type = tarfile.SYMTYPE
            link.linkname = f"usr/{name}"
            tar.addfile(link)
        tar.add(ca.file, "etc/ssl/certs/ca-certificates.crt")

    path = ca.directory / "debian.tar"
    path.write_bytes(archive([busybox_layer(), buffer.getvalue()], ["debian:13-slim"]))
    return path


class LogReceiver(ThreadingHTTPServer):
    """Collects the posted lines. During an outage, it responds with errors, or not at all."""

    def __init__(self) -> None:
        super().__init__(("", 0), _Handler, bind_and_activate=False)
        self.url = ""
        self.entries: list[dict[str, str]] = []
        self.refused_requests = 0
        self.is_available = threading.Event()
        self.is_available.set()
        self.errors = cycle((504, None, 429, 401))


class _Handler(BaseHTTPRequestHandler):
    server: LogReceiver

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers["Authorization"] != f"Bearer {TOKEN}":
            self.send_error(401)
        elif self.server.is_available.is_set():
            self.server.entries += [json.loads(line) for line in body.splitlines()]
            self.send_response(204)
            self.end_headers()
        else:
            self._refuse()

    def log_message(self, *_: object) -> None:
        """Keep the requests out of the test's output."""

    def _refuse(self) -> None:
        self.server.refused_requests += 1
        if status := next(self.server.errors):
            self.send_error(status)
        else:
            self.server.is_available.wait()


@contextmanager
def log_receiver(ca: CertificateAuthority, netns: Path, address: str) -> Iterator[LogReceiver]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*ca.issue("receiver", use="server", address=address))
    listener = socket_in(netns, f"{address}:8443")
    listener.setblocking(True)

    with LogReceiver() as receiver:
        receiver.socket.close()
        receiver.socket = context.wrap_socket(listener, server_side=True, do_handshake_on_connect=False)
        receiver.url = f"https://{address}:8443/ingest"
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        try:
            yield receiver
        finally:
            receiver.is_available.set()
            receiver.shutdown()
