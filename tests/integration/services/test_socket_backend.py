"""Tests a release of a backend that its proxy reaches through a Unix socket."""

import json
from pathlib import Path

import pytest

from tests.databases.bank_cluster import HOST_MOUNTS
from tests.harness.lab import lab
from tests.harness.load import load

pytestmark = pytest.mark.slow

REQUEST = "GET / HTTP/1.0\r\nHost: shop.internal"
PROXY = r"""
printf 'listen site\n mode http\n retries 0\n bind :80\n server store /sockets/http\n' >/edge.cfg
exec /usr/sbin/haproxy -f /edge.cfg
"""
SERVER = r"""
import os, pathlib, signal, socket, sys, time
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
time.sleep(1)
pathlib.Path("/sockets/http").unlink(missing_ok=True)
server = socket.create_server("/sockets/http", family=socket.AF_UNIX)
while True:
    with server.accept()[0] as client:
        client.recv(4096)
        time.sleep(0.1)
        client.sendall(b"HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\n" + sys.argv[1].encode())
"""


def write_project(directory: Path, version: str) -> str:
    volumes = ["sockets:/sockets", *(f"{path}:{path}:ro" for path in HOST_MOUNTS)]
    shared = {"image": "busybox", "pull_policy": "never", "volumes": volumes}
    exposure = {"ports": ["8081:80"], "x-shoal": {"web": "http://shop.internal:80"}}
    services = {
        "edge": shared | exposure | {"command": ["sh", "-c", PROXY], "depends_on": ["store"]},
        "store": shared | {"command": ["/usr/bin/python3", "-c", SERVER, version]},
    }
    file = directory / "compose.yaml"
    file.write_text(json.dumps({"name": "shop", "services": services, "volumes": {"sockets": {}}}))
    return str(file)


def test_requests_wait_until_the_socket_listens_again(tmp_path: Path) -> None:
    with lab(managers=1, workers=0) as testbed:
        node = testbed.managers[0]

        def fetch() -> str:
            return testbed.outside("curl", "-sf", "--noproxy", "*", "-H", "Host: shop.internal", f"http://{node.ip}/")

        node.shoal("up", "--wait", "-f", write_project(tmp_path, "v1"))
        testbed.cluster.until(lambda: fetch() == "v1", "the first version serves")

        with (
            load(testbed, 80, concurrency=1, request=REQUEST, timeout=60) as route,
            load(testbed, 8081, concurrency=1, request=REQUEST, timeout=60) as port,
        ):
            node.shoal("up", "--wait", "-f", write_project(tmp_path, "v2"))
        assert route.responses.keys() == port.responses.keys() == {"ok v1", "ok v2"}
