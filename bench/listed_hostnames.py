"""Measures a node that serves 500 and then 5,000 names from `hostnames_from`, and adds one more at each size.

The CA is Pebble. The new name is added while the others still wait for their certificates, which is the slowest case, so most
of them have a placeholder. Visitors open a new TLS connection 20 times a second from the import on.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.figure import BenchResult
from bench.memory import list_child_processes, pss_bytes
from tests.harness.customer_domains import SaasApplication, lab_ca
from tests.harness.lab import ClusterLab, lab

SIZES = (500, 5000)
TIMEOUT = 600  # seconds


def main() -> Iterator[BenchResult]:
    with (
        TemporaryDirectory() as directory,
        lab(managers=1, workers=0) as cluster_lab,
        lab_ca(cluster_lab, Path(directory), cluster_lab.managers[0].ip) as ca,
    ):
        node = _ListingNode(cluster_lab, SaasApplication(cluster_lab, ca))
        node.app.create()
        node.wait_until_served(node.app.HOSTNAME, verifies=True)
        yield from node.measure_memory(0)
        for size in SIZES:
            yield from node.measure_size(size)
        yield BenchResult(name=f"listed_{SIZES[-1]}_reload_s", value=node.time_reload(), unit="s")


class _ListingNode:
    def __init__(self, cluster_lab: ClusterLab, app: SaasApplication) -> None:
        self.app = app
        self._cluster = cluster_lab.cluster
        self._host = cluster_lab.managers[0]
        self._names: list[str] = []
        self._seen_proxies: set[int] = set()

    def measure_size(self, size: int) -> Iterator[BenchResult]:
        self._seen_proxies = self._list_proxies()
        with self.app.visitors(self._host.ip, [self.app.HOSTNAME]) as visits:
            self._names += (f"shop.customer{number}.com" for number in range(len(self._names), size))
            self.app.set_list(self._names)
            started_at = time.monotonic()
            for name in self._names[::-10]:
                self.wait_until_served(name, verifies=False)
            routed = time.monotonic() - started_at

            self._names.append(f"shop.newcomer{size}.com")
            self.app.set_list(self._names)
            served = self.wait_until_served(self._names[-1], verifies=True)

        yield BenchResult(name=f"listed_{size}_import_routed_s", value=routed, unit="s")
        yield BenchResult(name=f"listed_{size}_new_name_s", value=served, unit="s")
        yield BenchResult(name=f"listed_{size}_reloads", value=len(self._seen_proxies) - 1, unit="")
        yield BenchResult(name=f"listed_{size}_requests", value=len(visits), unit="")
        yield BenchResult(name=f"listed_{size}_failed", value=sum(visit.body != "1" for visit in visits), unit="")
        yield from self.measure_memory(size)

    def measure_memory(self, size: int) -> Iterator[BenchResult]:
        daemon, manager = self._host.shoald, self._host.manager
        assert daemon is not None
        assert manager is not None
        proxies = list_child_processes(daemon.pid, "haproxy")
        for name, pids in {"haproxy": proxies, "daemon": [daemon.pid], "manager": [manager.pid]}.items():
            yield BenchResult(name=f"listed_{size}_{name}_mb", value=sum(map(pss_bytes, pids)) / 1e6, unit="MB")

    def time_reload(self) -> float:
        """Return how long a route takes to appear if its options need a new HAProxy process, which loads all certificates."""
        route = "address=limited.internal:80,rate=1000/s"
        self._host.shoal("service", "update", "--detach", "--web-add", route, self.app.SERVICE)
        return self.wait_until_served("limited.internal", verifies=False)

    def wait_until_served(self, name: str, *, verifies: bool) -> float:
        def is_served() -> bool:
            self._seen_proxies |= self._list_proxies()
            return self.app.visit(self._host.ip, [name], verifies=verifies)[0].body == "1"

        return self._cluster.until(is_served, f"{name} is served", timeout=TIMEOUT)

    def _list_proxies(self) -> set[int]:
        return {int(path.stem) for path in (self._host.root / "run/shoal/web").glob("[0-9]*.sock")}
