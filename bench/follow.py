"""Measures the time from `shoal stack sync` until a pushed edit is served, compared with `shoal up` of the same edit.

Both commands use the node's socket, so `up` uploads over no network. The large project has the size of the one in remote_up.py.
The small one builds in almost no time, which shows the fixed cost of git and of a second Python process at its largest.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from bench.build_clients import BuildClients, build_clients, comparison_ms
from bench.daemons import IMAGE
from bench.figure import BenchResult, interleaved_medians
from examples.lab.host import Host
from tests.harness.git_server import GitServer, git_server
from tests.harness.lab import lab
from tests.harness.machine import run
from tests.harness.wait import until

ROUNDS = 5
FILE_COUNTS = {"large": 3_700, "small": 200}
FILE_SIZE = 8000  # bytes
_DISK_SIZE = 8 << 30  # bytes; only what is used takes memory
_PORTS = {"followed": 8080, "direct": 8081}
_DOCKERFILE = f"FROM {IMAGE}\nCOPY src /www\nRUN ls /www >/manifest\n"


def main() -> Iterator[BenchResult]:
    for size, file_count in FILE_COUNTS.items():
        yield _measure(f"sync_until_live_{size}_ms", file_count)


def _measure(name: str, file_count: int) -> BenchResult:
    with lab(1, 0, new=True, disk=_DISK_SIZE) as hosts, git_server(hosts) as server, build_clients() as client:
        host = hosts.hosts[0]
        for stack, port in _PORTS.items():
            server.repository(stack).push(_create_project(port, file_count))
        host.shoal("stack", "follow", "--every", "1h", server.repository("followed").url)

        file = str(server.repository("direct").directory / "compose.yaml")
        sync = partial(_time_edit, host, server, client, "followed", "stack", "sync", "followed")
        up = partial(_time_edit, host, server, client, "direct", "up", "--wait", "-f", file)
        interleaved_medians(1, sync, up)  # the first deploys
        ours, theirs = interleaved_medians(ROUNDS, sync, up)
    return comparison_ms(name, ours, "shoal up", [theirs])


def _create_project(port: int, file_count: int) -> dict[str, str]:
    web = {"build": ".", "command": "httpd -f -p 80 -h /www", "stop_signal": "SIGKILL", "ports": [f"{port}:80"]}
    files = {f"src/{number}.py": os.urandom(FILE_SIZE // 2).hex() for number in range(file_count)}
    return {**files, "Dockerfile": _DOCKERFILE, "compose.yaml": json.dumps({"services": {"web": web}})}


def _time_edit(host: Host, server: GitServer, client: BuildClients, stack: str, *command: str) -> float:
    """Push an edit, run the command, and return the milliseconds until the edit is served."""
    version = os.urandom(8).hex()
    server.repository(stack).push({"src/index.html": version})
    fetch = (*server.on_bridge, "curl", "-sm1", "--noproxy", "*", f"http://{host.ip}:{_PORTS[stack]}/")

    started_at = time.perf_counter()
    with ThreadPoolExecutor(1) as pool:
        deploy = pool.submit(client.time_shoal, host.url, *command)

        def is_live() -> bool:
            if deploy.done():
                deploy.result()  # raises its failure
            return run(*fetch, check=False) == version

        until(is_live, "the edit is served", timeout=120, every=0.05)
        return (time.perf_counter() - started_at) * 1000
