"""Measures releases behind a project's own nginx and Caddy, on one node, with five POST requests per second on each path.

Both proxies serve two sites. The one that is released needs 10 seconds to start, and finishes its requests after the stop signal.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.figure import BenchResult
from tests.apps.traffic import Traffic, send_traffic
from tests.apps.visitors import REQUEST_ERRORS, PhpVisitor
from tests.databases.bank_cluster import HOST_MOUNTS
from tests.harness.lab import ClusterLab, call_host_api, lab
from tests.harness.machine import run_in_netns

STARTUP_TIME = 10  # seconds
PORTS = {"nginx": 8081, "nginx_neighbor": 8082, "caddy": 8083, "caddy_neighbor": 8084}
OVERLAP: dict[str, object] = {"update_config": {"order": "start-first", "failure_action": "rollback"}}
SERVER = """
import http.server, signal, sys, threading, time
time.sleep(int(sys.argv[1]))
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        time.sleep(0.1)
        self.send_response(200)
        self.end_headers()
class Server(http.server.ThreadingHTTPServer):
    daemon_threads = False
    request_queue_size = 512
with Server(("", 8000), Handler) as server:
    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
    server.serve_forever()
"""
NGINX_CONFIG = """
daemon off;
user root;
pid /nginx.pid;
events {}
http {
    access_log off;
    server { listen 8081; location / { proxy_pass http://broker-portal:8000; } }
    server { listen 8082; location / { proxy_pass http://shop:8000; } }
}
"""
CADDY_CONFIG = """
:8083 {
    reverse_proxy broker-portal:8000
}
:8084 {
    reverse_proxy shop:8000
}
"""
PROXY_COMMANDS = {
    "nginx": "mkdir -p /var/lib/nginx; exec /proxy/nginx -e stderr -c /proxy/nginx.conf",
    "caddy": "exec /proxy/caddy run --config /proxy/Caddyfile --adapter caddyfile",
}


def main() -> Iterator[BenchResult]:
    with lab(1, 0, new=True) as testbed, TemporaryDirectory() as home:
        directory = Path(home)
        _write_proxy_files(directory / "proxy")
        _deploy(testbed, directory, "first", {})
        testbed.cluster.until(partial(_are_sites_up, testbed), "the sites serve")

        yield from _measure(testbed, directory, "default", {})
        yield from _measure(testbed, directory, "start_first", OVERLAP)


def _measure(testbed: ClusterLab, directory: Path, release: str, deploy: dict[str, object]) -> Iterator[BenchResult]:
    results: dict[str, Traffic] = {}
    with ExitStack() as stack:
        for name, port in PORTS.items():
            results[name] = stack.enter_context(send_traffic(partial(_request, testbed, port)))
        _deploy(testbed, directory, release, deploy)
        testbed.cluster.until(partial(have_old_tasks_stopped, testbed), "the old task has stopped")

    for name, traffic in results.items():
        failed = len(traffic.failures)
        sent = failed + len(traffic.durations)
        yield BenchResult(name=f"{release}_{name}_failed", value=failed, unit="req", peer="sent", peer_value=sent)
        yield BenchResult(name=f"{release}_{name}_slowest", value=max(traffic.durations), unit="s")


def _write_proxy_files(directory: Path) -> None:
    directory.mkdir()
    (directory / "nginx.conf").write_text(NGINX_CONFIG)
    (directory / "Caddyfile").write_text(CADDY_CONFIG)
    for program in PROXY_COMMANDS:
        shutil.copy(shutil.which(program) or program, directory)


def _deploy(testbed: ClusterLab, directory: Path, release: str, deploy: dict[str, object]) -> None:
    mounts = [f"{path}:{path}:ro" for path in HOST_MOUNTS]
    shared: dict[str, object] = {"image": "busybox", "pull_policy": "never", "volumes": mounts}
    server = ["/usr/bin/python3", "-c", SERVER]
    services = {
        "broker-portal": shared | {"command": [*server, str(STARTUP_TIME), release], "deploy": deploy},
        "shop": shared | {"command": [*server, "0"]},
    }
    for proxy, command in PROXY_COMMANDS.items():
        services[proxy] = shared | {
            "command": ["sh", "-c", command],
            "volumes": [*mounts, "./proxy:/proxy:ro"],
            "ports": [f"{port}:{port}" for name, port in PORTS.items() if name.startswith(proxy)],
            "depends_on": ["broker-portal", "shop"],
        }

    file = directory / "compose.yaml"
    file.write_text(json.dumps({"name": "sites", "services": services}))
    testbed.managers[0].shoal("up", "--wait", "-f", str(file))


def _request(testbed: ClusterLab, port: int) -> None:
    outside = Path(f"/proc/{testbed.rack.require_init().pid}/ns/net")
    visitor = PhpVisitor(lambda: testbed.managers[0].ip, "sites.internal", port)
    run_in_netns(outside, visitor.request_work)


def _are_sites_up(testbed: ClusterLab) -> bool:
    with suppress(*REQUEST_ERRORS):
        for port in PORTS.values():
            _request(testbed, port)
        return True
    return False


def have_old_tasks_stopped(testbed: ClusterLab) -> bool:
    tasks = call_host_api(testbed.managers[0], "/tasks", filters={"desired-state": ["shutdown"]})
    return all(task["Status"]["State"] != "running" for task in tasks)
