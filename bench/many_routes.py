"""Counts the failed requests through a real proxy with 1,000 routes, while the service of one route is updated.

The other routes are spread over 20 services, so that one machine can run their tasks. The update replaces the task and adds a
hostname. Clients request the updated route, and all others in turn, each time on a new TLS connection.
"""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from threading import Event
from typing import Any

from bench.client import poll_until
from bench.daemons import IMAGE, run_shoald
from bench.figure import BenchResult
from bench.routed_services import update_service, wait_for_update
from tests.harness.daemon import Daemon

OTHER_SERVICES = 20
UPDATED_HOST = "shop.internal"
ADDED_HOST = "www.shop.internal"
_SERVER = "mkdir /site && echo $RELEASE >/site/index.html && exec httpd -f -h /site"


def main(routes: int = 1000) -> list[BenchResult]:
    hosts = [f"site{number}.internal" for number in range(routes - 1)]
    groups = [hosts[first::OTHER_SERVICES] for first in range(OTHER_SERVICES)]
    with run_shoald() as (peer, daemon), ThreadPoolExecutor() as clients:
        for number, group in enumerate([[UPDATED_HOST], *groups]):
            peer.client.post("/services/create", _service_spec(f"site{number}", group, release=1))
        for group in [[UPDATED_HOST], *groups]:
            _wait_until_served(daemon, group)

        finished = Event()
        loads = [clients.submit(_request_until, daemon, each, finished) for each in (groups, [[UPDATED_HOST] * 50])]
        try:
            update_service(peer.client, _service_spec("site0", [UPDATED_HOST, ADDED_HOST], release=2))
            wait_for_update(peer.client, "site0")
            _wait_until_served(daemon, [ADDED_HOST])
        finally:
            finished.set()
        statuses = [status for load in loads for status in load.result()]

    return [
        BenchResult(name="many_routes_requests", value=len(statuses), unit=""),
        BenchResult(name="many_routes_failed", value=len(statuses) - statuses.count("200"), unit=""),
    ]


def _wait_until_served(daemon: Daemon, hosts: Sequence[str]) -> None:
    poll_until(lambda: set(_request_each(daemon, hosts)) == {"200"})


def _request_until(daemon: Daemon, groups: Sequence[Sequence[str]], finished: Event) -> list[str]:
    statuses = []
    remaining = cycle(groups)
    while not finished.is_set():
        statuses += _request_each(daemon, next(remaining))
    return statuses


def _request_each(daemon: Daemon, hosts: Sequence[str]) -> list[str]:
    """Return the HTTP status of one request to each host, or "000" if there was no response."""
    command = ["curl", "-sk", "--noproxy", "*", "--connect-to", "::127.0.0.1:", "--max-time", "30"]
    command += ["--http1.1", "-H", "Connection: close", "-w", "%{stderr}%{http_code}\n"]
    command += [f"https://{host}/" for host in hosts]
    return subprocess.run(daemon.inside(*command), capture_output=True, text=True, check=False).stderr.split()


def _service_spec(name: str, hosts: Sequence[str], *, release: int) -> dict[str, Any]:
    container = {"Image": IMAGE, "Command": ["sh", "-c", _SERVER], "Env": [f"RELEASE={release}"], "Init": True}
    return {
        "Name": name,
        "TaskTemplate": {"ContainerSpec": container},
        "UpdateConfig": {"Order": "start-first"},
        "Labels": {"shoal.web": ",".join(hosts), "shoal.web.port": "80"},
    }
