"""Serves Git repositories over HTTPS on a lab's bridge, to clients that send a token."""

import base64
import os
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer

from examples.lab.hosts import Lab
from examples.lab.layout import OUTSIDE
from tests.harness.certificates import CertificateAuthority
from tests.harness.machine import run_in_netns


class _Server(ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, directory: Path, token: str) -> None:
        super().__init__((OUTSIDE, 443), _Handler)
        self.directory = directory
        self.token = token


class _Handler(BaseHTTPRequestHandler):
    server: _Server

    def do_GET(self) -> None:
        credentials = base64.b64decode(self.headers.get("Authorization", "").partition(" ")[2]).decode()
        if credentials.partition(":")[2] != self.server.token:
            self.send_error(401)
            return

        headers, _, body = self._run_backend().partition(b"\r\n\r\n")
        self.wfile.write(b"HTTP/1.0 200 OK\r\n%s\r\nContent-Length: %d\r\n\r\n%s" % (headers, len(body), body))

    def do_POST(self) -> None:
        self.do_GET()

    def _run_backend(self) -> bytes:
        path, _, query = self.path.partition("?")
        environment = {
            "PATH": os.environ["PATH"],
            "GIT_PROJECT_ROOT": str(self.server.directory),
            "GIT_HTTP_EXPORT_ALL": "1",
            "GIT_PROTOCOL": self.headers.get("Git-Protocol", ""),
            "REQUEST_METHOD": self.command,
            "PATH_INFO": path,
            "QUERY_STRING": query,
            "CONTENT_TYPE": self.headers.get("Content-Type", ""),
            "HTTP_CONTENT_ENCODING": self.headers.get("Content-Encoding", ""),
        }
        request = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        return subprocess.check_output(["git", "http-backend"], input=request, env=environment)


def bridge_namespace(lab: Lab) -> Path:
    return Path(f"/proc/{lab.rack.require_init().pid}/ns/net")


@contextmanager
def private_git_server(lab: Lab, directory: Path, token: str) -> Iterator[str]:
    """Serve the repositories in `directory`, and yield their base URL. The lab's hosts trust the server's certificate."""
    ca = CertificateAuthority(directory / "git-ca")
    for host in lab.hosts:
        host.run("tee", "--append", "/etc/ssl/certs/ca-certificates.crt", stdin=ca.file.read_text())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*ca.issue("git", use="server", address=OUTSIDE))

    with run_in_netns(bridge_namespace(lab), lambda: _Server(directory, token)) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield f"https://{OUTSIDE}"
        finally:
            server.shutdown()
            thread.join()
