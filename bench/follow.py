"""Measures the time from `shoal stack sync` until a pushed edit is served, compared with `shoal up` of the same edit.

Both commands use the node's socket, so `up` uploads over no network. The project has 200 files and 1 MB, and its build takes
almost no time, which shows the cost of fetching at its largest.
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

ROUNDS = 7
FILE_COUNT = 200
FILE_SIZE = 5000  # bytes
_PORTS = {"followed": 8080, "direct": 8081}
_DOCKERFILE = f"FROM {IMAGE}\nCOPY src /src\nRUN cp -r /src /www\n"


def main() -> Iterator[BenchResult]:
    with lab(1, 0, new=True) as hosts, git_server(hosts) as server, build_clients() as client:
        host = hosts.hosts[0]
        for stack, port in _PORTS.items():
            server.repository(stack).push(_create_project(port))
        host.shoal("stack", "follow", "--every", "1h", server.repository("followed").url)

        file = str(server.repository("direct").directory / "compose.yaml")
        sync = partial(_time_edit, host, server, client, "followed", "stack", "sync", "followed")
        up = partial(_time_edit, host, server, client, "direct", "up", "--wait", "-f", file)
        interleaved_medians(1, sync, up)  # the first deploys
        ours, theirs = interleaved_medians(ROUNDS, sync, up)
    yield comparison_ms("sync_until_live_ms", ours, "shoal up", [theirs])


def _create_project(port: int) -> dict[str, str]:
    web = {"build": ".", "command": "httpd -f -p 80 -h /www", "stop_signal": "SIGKILL", "ports": [f"{port}:80"]}
    files = {f"src/{number}.py": os.urandom(FILE_SIZE // 2).hex() for number in range(FILE_COUNT)}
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

        until(is_live, "the edit is served", timeout=120, every=0.03)
        return (time.perf_counter() - started_at) * 1000
