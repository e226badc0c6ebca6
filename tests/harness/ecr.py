"""Fakes Amazon ECR in a lab: the GetAuthorizationToken API, and a docker-registry that accepts only the current token.

Debian's docker-credential-ecr-login cannot be given an API endpoint. It derives the hostname from the region, which is fictitious
here, and each manager's /etc/hosts resolves that name to loopback. A lab has no internet access.
"""

import base64
import io
import json
import os
import shutil
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from common.fs.durable import write_file_atomically
from examples.lab.hosts import Host, Lab
from tests.harness.certificates import CertificateAuthority
from tests.harness.machine import run
from tests.harness.netns import socket_in
from tests.harness.wait import until

API, REGISTRY = "api.ecr.xx-test-1.amazonaws.com", "123456789012.dkr.ecr.xx-test-1.amazonaws.com"
KEY, SECRET = "AKIDOFTESTS", "secret-of-tests"
_CA = f"/etc/shoal/certs.d/{REGISTRY}/ca.crt"
AWS_ENVIRONMENT = {
    "AWS_ACCESS_KEY_ID": KEY,
    "AWS_SECRET_ACCESS_KEY": SECRET,
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_CA_BUNDLE": _CA,
}


class FakeEcr:
    """Issues tokens to the access keys in `keys` and counts them in `issued_count`. The registry runs on `host`."""

    def __init__(self, host: Host) -> None:
        self.keys = {KEY}
        self.token, self.issued_count = "", 0
        self._passwords = host.root / "tmp/htpasswd"
        self.expire()

    def expire(self) -> None:
        """Invalidate all tokens issued so far."""
        self.token = os.urandom(24).hex()
        entry = run("htpasswd", "-nbB", "-C", "4", "AWS", self.token)
        # The registry caches the file by its modification time, so it would keep a partially written one.
        write_file_atomically(self._passwords, entry.encode(), durable=False)

    def handle_request(self, target: str, authorization: str) -> tuple[int, object]:
        """Handle an API request. Only the access key ID is checked, not the signature."""
        if not target.endswith(".GetAuthorizationToken"):
            return 400, {"__type": "UnknownOperationException"}
        if not any(f"Credential={key}/" in authorization for key in self.keys):
            return 400, {"__type": "UnrecognizedClientException", "message": "The security token is invalid."}
        token = base64.b64encode(f"AWS:{self.token}".encode()).decode()
        self.issued_count += 1
        data = {"authorizationToken": token, "expiresAt": time.time() + 43200, "proxyEndpoint": f"https://{REGISTRY}"}
        return 200, {"authorizationData": [data]}


@contextmanager
def ecr(lab: Lab, directory: Path) -> Iterator[FakeEcr]:
    """Start the fake ECR. The registry runs on the last worker until the lab is torn down."""
    ca, registry_host = CertificateAuthority(directory), lab.workers[-1]
    for host in lab.hosts:
        with (host.root / "etc/hosts").open("a") as hosts_file:
            hosts_file.write(f"127.0.0.1 {API}\n{registry_host.ip} {REGISTRY}\n")
        assert host.run("getent", "ahosts", API).split()[0] == "127.0.0.1"
        host.run("install", "-D", "-m", "644", "/dev/stdin", _CA, stdin=ca.file.read_text())
    fake = FakeEcr(registry_host)
    _start_registry(registry_host, ca)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*ca.issue("api", use="server", host=API))
    with ExitStack() as stack:
        for host in lab.managers:
            stack.enter_context(_serve_token_api(host, fake, tls))
        yield fake


def _start_registry(host: Host, ca: CertificateAuthority) -> None:
    for file in ca.issue("registry", use="server", host=REGISTRY):
        shutil.copy(file, host.root / "tmp")
    config = {
        "version": 0.1,
        "storage": {"filesystem": {"rootdirectory": "/tmp/registry"}},
        "auth": {"htpasswd": {"realm": "ecr", "path": "/tmp/htpasswd"}},
        "http": {"addr": f"{host.ip}:443", "tls": {"certificate": "/tmp/registry.pem", "key": "/tmp/registry-key.pem"}},
    }
    (host.root / "tmp/registry.yml").write_text(json.dumps(config))
    command = host.command("setsid", "--fork", "docker-registry", "serve", "/tmp/registry.yml")
    subprocess.run(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=True)
    until(lambda: host.run("ss", "-Hltn", "sport", "443"), "the registry is listening")


@contextmanager
def _serve_token_api(host: Host, fake: FakeEcr, tls: ssl.SSLContext) -> Iterator[None]:
    class Handler(BaseHTTPRequestHandler):
        # Send the response in one write. If the headers arrive before the AWS SDK has finished with the request body, it closes
        # the connection, and fails to read a response body that was sent separately.
        wbufsize = io.DEFAULT_BUFFER_SIZE

        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            status, body = fake.handle_request(self.headers["X-Amz-Target"], self.headers["Authorization"])
            self.send_response(status)
            self.send_header("Content-Type", "application/x-amz-json-1.1")
            self.send_header("Content-Length", str(len(data := json.dumps(body).encode())))
            self.end_headers()
            self.wfile.write(data)

    listener = socket_in(host.root.parent / "ns/net", "127.0.0.1:443")
    listener.setblocking(True)
    with HTTPServer(("127.0.0.1", 443), Handler, bind_and_activate=False) as server:
        server.socket.close()
        server.socket = tls.wrap_socket(listener, server_side=True)
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield
        finally:
            server.shutdown()
            thread.join()
