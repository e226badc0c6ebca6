"""Measures how long `shoal up --wait` takes to roll out a good new version, compared with the previous release.

Each side is one lab host that runs its own daemon and command line. Their deploys alternate, so that both see the same load.
"""

from __future__ import annotations

import itertools
import json
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from bench.figure import BenchResult, interleaved_medians
from tests.harness.images import busybox_archive
from tests.harness.release import PREVIOUS_RELEASE, VersionedHost, booted_lab

ROUNDS = 5
_COMPOSE_FILE = "tmp/compose.yaml"  # in the host
_SERVER = {
    "image": "busybox",
    "pull_policy": "never",
    "command": "httpd -f -p 80 -h /bin",
    "restart": "always",
    "stop_signal": "SIGKILL",
}
_SHAPES: dict[str, dict[str, Any]] = {
    "route": {"x-shoal": {"web": "http://shop.internal:80"}},
    "port": {"ports": ["8080:80"]},
    "volume": {"ports": ["8080:80"], "volumes": ["data:/data"]},
}
_versions = itertools.count()


def main() -> Iterator[BenchResult]:
    with _single_host("") as current, _single_host(PREVIOUS_RELEASE) as released:
        for (shape, settings), replicas in itertools.product(_SHAPES.items(), (1, 2)):
            service = {**_SERVER, **settings, "deploy": {"replicas": replicas}}
            deploys = [partial(_time_deploy, host, service) for host in (current, released)]
            interleaved_medians(1, *deploys)
            value, peer_value = interleaved_medians(ROUNDS, *deploys)
            name = f"deploy_{shape}_{replicas}_ms"
            yield BenchResult(name=name, value=value, unit="ms", peer=PREVIOUS_RELEASE, peer_value=peer_value)


@contextmanager
def _single_host(release: str) -> Iterator[VersionedHost]:
    with booted_lab(managers=1, workers=0) as lab:
        (host,) = lab.hosts
        assert isinstance(host, VersionedHost)
        if release:
            host.install(release)
        host.start()
        lab.load(busybox_archive())
        lab.cluster.form()
        yield host


def _time_deploy(host: VersionedHost, service: dict[str, Any]) -> float:
    """Deploy a new version of the service from inside the host, and return the milliseconds that it took."""
    web = {**service, "environment": {"VERSION": str(next(_versions))}}
    project = {"name": "shop", "services": {"web": web}, "volumes": {"data": {}}}
    (host.root / _COMPOSE_FILE).write_text(json.dumps(project))

    arguments = ("up", "--wait", "-f", f"/{_COMPOSE_FILE}")
    started_at = time.perf_counter()
    if host.release:
        host.shoal(*arguments)
    else:
        host.run("env", "-u", "DOCKER_HOST", sys.executable, "-m", "shoal", *arguments)
    return (time.perf_counter() - started_at) * 1000
