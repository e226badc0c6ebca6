"""Measures reboots and power failures of three managers, and reboots of a manager with one worker. The settings are the defaults,
and the volumes are on XFS.

A site writes to PostgreSQL on each visit. SHOAL_BENCH_MB sets the size of the database, whose image comes from an external registry.
"""

from __future__ import annotations

import json
import os
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.figure import BenchResult
from examples.lab.host import Host
from examples.lab.layout import LabError
from tests.databases.bank_cluster import HOST_MOUNTS
from tests.harness.images import archive, busybox_layer, layer
from tests.harness.lab import ClusterLab, call_host_api, lab, service_containers
from tests.harness.load import load
from tests.harness.pooled_site import database_command, site_command
from tests.projects.mirror import MIRROR_URL, start_mirror

TIMEOUT = 900  # seconds
REBOOT_TIME = 30  # seconds for which one of two servers stays off
_REGISTRY = MIRROR_URL.removeprefix("http://")
_SITE_PORT = 8000
_STATIC_PORT = 8080
_VISIT_INTERVAL = 0.05  # seconds
_MEGABYTES_PER_PGBENCH_SCALE = 15
_VOLUMES_DIR = "/var/lib/shoal/volumes"
# Without the checkpoint, only the first failover would have to replay the import.
_FILL_SCRIPT = """
cd $(ls -d /usr/lib/postgresql/*/bin | tail -n 1)
./pgbench -h 127.0.0.1 -U postgres -i -q -s {scale} postgres && ./psql -h 127.0.0.1 -U postgres -c CHECKPOINT postgres
"""


def main() -> Iterator[BenchResult]:
    yield from measure_three_servers()
    yield from measure_two_servers()


@contextmanager
def _deployed_site(managers: int, workers: int, static_replicas: int) -> Iterator[Site]:
    with (
        TemporaryDirectory(dir="/var/tmp", prefix="shoal-reboot-") as disks,
        lab(managers, workers, "--insecure-registries", _REGISTRY, new=True) as testbed,
    ):
        site = Site(testbed, Path(disks))
        site.deploy(int(os.environ.get("SHOAL_BENCH_MB", "2000")), static_replicas)
        yield site


def measure_two_servers() -> Iterator[BenchResult]:
    with _deployed_site(managers=1, workers=1, static_replicas=1) as site:
        yield site.measure_worker_reboot()
        yield from site.measure_manager_reboot()


def measure_three_servers() -> Iterator[BenchResult]:
    with _deployed_site(managers=3, workers=0, static_replicas=3) as site:
        with site.registry_outage():  # first, while the replica's node has never run the image
            without_registry = site.time_power_failure()
        yield BenchResult(
            name="power_cut_to_page_registry_down",
            value=without_registry,
            unit="s",
            peer="registry up",
            peer_value=site.time_power_failure(),
        )
        yield from site.measure_rolling_reboot()


def _build_project(static_replicas: int) -> dict[str, object]:
    host_mounts = [f"{path}:{path}:ro" for path in HOST_MOUNTS]
    services: dict[str, dict[str, object]] = {
        "db": {
            "image": f"{_REGISTRY}/postgres:1",
            "command": database_command("postgres"),
            "stop_signal": "SIGINT",  # as in the postgres image
            "volumes": ["data:/data", *host_mounts],
        },
        "web": {
            "command": site_command("postgres"),
            "ports": [{"target": 8000, "published": _SITE_PORT, "mode": "host"}],
            "volumes": host_mounts,
            "deploy": {"mode": "global"},
        },
        "static": {
            "command": ["sh", "-c", "echo served >/index.html; exec httpd -f -h /"],
            "healthcheck": {"test": "wget -q -O /dev/null 127.0.0.1"},
            "ports": [f"{_STATIC_PORT}:80"],
            "deploy": {"replicas": static_replicas},
        },
    }
    defaults = {"image": "busybox", "restart": "always", "init": True}
    return {
        "name": "site",
        "services": {name: {**defaults, **service} for name, service in services.items()},
        "volumes": {"data": {"x-shoal": {"copies": 1}}},
    }


class Site:
    def __init__(self, testbed: ClusterLab, disks: Path) -> None:
        self._lab = testbed
        self._disks = disks

    def deploy(self, megabytes: int, static_replicas: int) -> None:
        for host in self._lab.hosts:
            host.run("truncate", "--size", "32G", str(self._disks / host.name))
            host.run("mkfs.xfs", "-q", "-m", "reflink=1,rmapbt=0", str(self._disks / host.name))
            host.kill()
            self._boot(host)
        start_mirror(self._lab, {"postgres:1": archive([busybox_layer(), layer({"release": b"1"})], [])})

        file = self._lab.folder.path / "site.json"
        file.write_text(json.dumps(_build_project(static_replicas)))
        self._lab.hosts[0].shoal("up", "--wait", "-f", str(file), timeout=TIMEOUT)
        primary = self._wait_until_settled()
        [container] = service_containers(primary, "site_db")
        scale = max(1, megabytes // _MEGABYTES_PER_PGBENCH_SCALE)
        fill = _FILL_SCRIPT.format(scale=scale)
        primary.docker("exec", container, "sh", "-c", fill, timeout=TIMEOUT)

    @contextmanager
    def registry_outage(self) -> Iterator[None]:
        self._wait_until_settled()
        rule = f"tcp dport {_REGISTRY.rpartition(':')[2]} drop"
        self._lab.outside(
            "nft", f"table inet outage {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}"
        )
        yield
        self._lab.outside("nft", "delete table inet outage")

    def time_power_failure(self) -> float:
        """Return the seconds from a power failure of the database's node until the page loads."""
        primary = self._wait_until_settled()
        primary.kill()
        seconds = self._wait_for_page(self._list_others(primary)[0])
        self._boot(primary)
        return seconds

    def measure_rolling_reboot(self) -> Iterator[BenchResult]:
        pauses = []
        requests = 0
        failures = 0
        for host in self._lab.hosts:
            self._wait_until_settled()
            others = self._list_others(host)
            with load(self._lab, _STATIC_PORT, hosts=[each.ip for each in others], concurrency=2, pause=0.02) as static:
                with self._record_writes(others[0]) as times:
                    host.shut_down(TIMEOUT)
                self._boot(host)
            pauses += [later - earlier for earlier, later in pairwise(times)]
            requests += static.count
            failures += len(static.failed_at)

        yield BenchResult(name="reboot_write_pause_worst", value=max(pauses), unit="s")
        yield BenchResult(name="rolling_reboot_failed", value=failures, unit="req", peer="sent", peer_value=requests)

    def measure_worker_reboot(self) -> BenchResult:
        """Reboot the worker while it has the database, and write through the manager."""
        manager, worker = self._lab.hosts
        if self._wait_until_settled() is not worker:
            manager.shoal("volume", "move", "site_data", worker.name, timeout=TIMEOUT)
            self._lab.cluster.until(
                lambda: service_containers(worker, "site_db"), "the database has moved", timeout=TIMEOUT
            )
            self._wait_until_settled()

        with self._record_writes(manager) as times:
            off_time = self._reboot(worker)
        pause = max(later - earlier for earlier, later in pairwise(times))
        return BenchResult(
            name="two_servers_worker_reboot_write_pause", value=pause, unit="s", peer="server off", peer_value=off_time
        )

    def measure_manager_reboot(self) -> Iterator[BenchResult]:
        """Reboot the manager while it has the only task of the static site, and request that through the worker."""
        manager, worker = self._lab.hosts
        self._wait_until_settled()
        if not service_containers(manager, "site_static"):
            raise LabError("the worker's reboot has not moved the static site to the manager")

        with load(self._lab, _STATIC_PORT, hosts=[worker.ip], concurrency=2, pause=0.02) as static:
            off_time = self._reboot(manager)
        outage = max(static.failed_at, default=0) - min(static.failed_at, default=0)
        yield BenchResult(
            name="two_servers_manager_reboot_outage", value=outage, unit="s", peer="server off", peer_value=off_time
        )
        yield BenchResult(
            name="two_servers_manager_reboot_failed",
            value=len(static.failed_at),
            unit="req",
            peer="sent",
            peer_value=static.count,
        )

    def _reboot(self, host: Host) -> float:
        """Return the seconds from the end of the shutdown until the node is ready again."""
        host.shut_down(TIMEOUT)
        stopped_at = time.monotonic()
        time.sleep(REBOOT_TIME)
        self._boot(host)
        return time.monotonic() - stopped_at

    @contextmanager
    def _record_writes(self, host: Host) -> Iterator[list[float]]:
        """Collect the times of acknowledged writes, from one before the block until one after it."""
        counts = [self._visit(host)]
        times = [time.monotonic()]
        done = threading.Event()

        def write() -> None:
            while not done.wait(_VISIT_INTERVAL):
                with suppress(LabError):
                    counts.append(self._visit(host))
                    times.append(time.monotonic())

        with ThreadPoolExecutor() as executor:
            writer = executor.submit(write)
            try:
                yield times
                ended_at = time.monotonic()
                self._lab.cluster.until(lambda: times[-1] > ended_at, "writes have resumed", timeout=TIMEOUT)
            finally:
                done.set()
        writer.result()
        assert all(earlier < later for earlier, later in pairwise(counts)), "an acknowledged write was lost"

    def _boot(self, host: Host) -> None:
        host.boot()
        host.run("mount", "-o", "loop", str(self._disks / host.name), _VOLUMES_DIR)
        host.start()
        self._lab.cluster.until_ready(timeout=TIMEOUT)

    def _wait_until_settled(self) -> Host:
        """Wait until every node serves the page and the replica is current. Return the database's node."""
        for host in self._lab.hosts:
            self._wait_for_page(host)
        since = datetime.now(UTC)

        def is_replicated() -> bool:
            volumes = call_host_api(self._lab.hosts[0], "/shoal/v1/cluster/volumes")
            snapshots = (copy["Taken"] for volume in volumes for copy in volume.get("Copies", ()))
            return any(taken and datetime.fromisoformat(taken) > since for taken in snapshots)

        self._lab.cluster.until(is_replicated, "the replica is current", timeout=TIMEOUT)
        return next(host for host in self._lab.hosts if service_containers(host, "site_db"))

    def _wait_for_page(self, host: Host) -> float:
        return self._lab.cluster.until(lambda: self._visit(host), "the page loads", timeout=TIMEOUT)

    def _visit(self, host: Host) -> int:
        """Return the number of visits so far. Raises LabError."""
        return int(self._lab.outside("curl", "-sSf", "--max-time", "90", f"http://{host.ip}:{_SITE_PORT}/"))

    def _list_others(self, host: Host) -> list[Host]:
        return [other for other in self._lab.hosts if other.name != host.name]
