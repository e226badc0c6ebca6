"""Runs one service with a volume on a chosen file system, and observes the volume's syncs from outside."""

from __future__ import annotations

import json
import os
import re
import statistics
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from examples.lab.host import Host
from tests.databases.bank_cluster import HOST_MOUNTS
from tests.harness.api import request_raw
from tests.harness.lab import ClusterLab, lab

DISK = "/var/tmp"
VOLUME = "lag_data"
_VOLUMES_DIR = "var/lib/shoal/volumes"
_SAMPLE_INTERVAL = 0.1  # seconds
_MKFS_OPTIONS = {"xfs": ("-m", "reflink=1,rmapbt=0"), "btrfs": (), "ext4": ()}


class SyncFigures(NamedTuple):
    """Summarizes a period. Times are in seconds, and sizes in bytes; reads and changes are per sync."""

    median_freeze: float
    max_freeze: float
    lag_p99: float
    primary_read: float
    replica_read: float
    changed: float  # what the replica received
    cpu_share: float  # of one core, for both nodes
    peak_memory: int  # of the daemon and its helpers, on the node that used more


@contextmanager
def deploy_volume(filesystem: str, program: str, workers: int = 2) -> Iterator[ReplicatedVolume]:
    """Run a shell script with the volume at /data, at first without a replica. A third worker stays paused."""
    with TemporaryDirectory(dir=DISK, prefix="shoal-lag-") as directory, lab(1, workers, new=True) as testbed:
        volume = ReplicatedVolume(testbed, Path(directory, "shared"))
        for host in testbed.workers:
            _mount_volumes(host, filesystem, f"{directory}/{host.name}.img")
        volume.shared.mkdir(mode=0o755)
        volume.manager.shoal("swarm", "update", "--shared-paths", str(volume.shared))
        (volume.shared / "program").write_text(program)
        for host in testbed.workers[1:]:
            volume.manager.docker("node", "update", "--availability", "pause", host.name)
        volume.set_copies(0)
        testbed.managers[0].docker("node", "update", "--availability", "active", volume.replica.name)
        yield volume


def _mount_volumes(host: Host, filesystem: str, image: str) -> None:
    """Put the host's volumes on a loop device like that of a pool file, but sparse."""
    host.stop()
    host.run("truncate", "--size", "32G", image)
    host.run(f"mkfs.{filesystem}", "-q", *_MKFS_OPTIONS[filesystem], image)
    host.run("mount", "-o", "loop", image, f"/{_VOLUMES_DIR}")
    host.run("losetup", "--direct-io=on", host.run("findmnt", "-no", "SOURCE", f"/{_VOLUMES_DIR}").strip())
    host.start()


class ReplicatedVolume:
    """`shared` is a directory that the service has at /shared."""

    def __init__(self, testbed: ClusterLab, shared: Path, stack: str = "lag") -> None:
        self._stack = stack
        self.lab = testbed
        self.shared = shared
        self.manager = testbed.managers[0]
        self.primary = testbed.host("worker1")
        self.replica = testbed.host("worker2")
        self.data_dir = self.primary.root / _VOLUMES_DIR / f"{stack}_data/_data"

    def set_copies(self, count: int, **options: object) -> None:
        service = {
            "image": "busybox",
            "command": ["sh", "/shared/program"],
            "restart": "always",
            "stop_signal": "SIGINT",  # as in the postgres image
            "stop_grace_period": "10m",
            "volumes": ["data:/data", f"{self.shared}:/shared", *(f"{path}:{path}:ro" for path in HOST_MOUNTS)],
            "deploy": {"placement": {"constraints": ["node.role==worker"]}},
        }
        volumes = {"data": {"x-shoal": {"copies": count, **options}}}
        file = self.shared / "compose.json"
        file.write_text(json.dumps({"name": self._stack, "services": {"app": service}, "volumes": volumes}))
        self.lab.managers[0].shoal("up", "-d", "-f", str(file), timeout=3600)
        if count:
            self.wait_for_replica()
        else:
            shadows = self.data_dir.with_name("shadows")
            self.lab.cluster.until(lambda: not shadows.exists(), "the shadows are removed", timeout=600)

    def wait_for_replica(self) -> None:
        since = time.time()
        self.lab.cluster.until(lambda: self.healthy_snapshot_time() > since, "the replica is current", timeout=3600)

    def healthy_snapshot_time(self) -> float:
        """Return the Unix time of the first replica's data. After a move, the old primary may hold that replica."""
        return max(map(read_snapshot_time, self.lab.workers[:2]))

    @contextmanager
    def sample_lag(self) -> Iterator[list[float]]:
        """Collect the age of the block's oldest write that the healthy replica lacks, until the first sync after the block."""
        started = time.time()
        done = threading.Event()
        lags: list[float] = []

        def sample() -> None:
            while not done.wait(_SAMPLE_INTERVAL):
                lags.append(time.time() - max(self.healthy_snapshot_time(), started))

        with ThreadPoolExecutor() as executor:
            sampler = executor.submit(sample)
            try:
                yield lags
                self.wait_for_replica()
            finally:
                done.set()
        sampler.result()

    def observe(self, seconds: float) -> SyncFigures:
        """Observe whole syncs for at least `seconds`. The volume must be changing."""
        self.wait_for_replica()
        started = time.monotonic()
        before = self._read_counters()
        lags = []
        freezes = []
        while time.monotonic() < started + seconds:
            paused = self._paused_seconds()
            snapshot_time = read_snapshot_time(self.replica)
            while read_snapshot_time(self.replica) == snapshot_time:
                lags.append(time.time() - snapshot_time)
                assert lags[-1] < 3600, "replication has stopped"
                time.sleep(_SAMPLE_INTERVAL)
            time.sleep(2 * _SAMPLE_INTERVAL)  # the primary updates its metric after the replica's response
            freezes.append(self._paused_seconds() - paused)

        primary_read, replica_read, received, cpu = (
            new - old for new, old in zip(self._read_counters(), before, strict=True)
        )
        return SyncFigures(
            median_freeze=statistics.median(freezes),
            max_freeze=max(freezes),
            lag_p99=statistics.quantiles(lags, n=100)[98],
            primary_read=primary_read / len(freezes),
            replica_read=replica_read / len(freezes),
            changed=received / len(freezes),
            cpu_share=cpu / (time.monotonic() - started),
            peak_memory=max(sum_process_field(host, "status", "VmHWM") << 10 for host in (self.primary, self.replica)),
        )

    def read_cost_seconds(self) -> dict[str, float]:
        """Return Shoal's CPU time on each node so far, and for how long syncs have paused the service."""
        return {
            "primary_cpu": count_cpu_seconds(self.primary),
            "replica_cpu": count_cpu_seconds(self.replica),
            "paused": self._paused_seconds(),
        }

    def _read_counters(self) -> tuple[float, ...]:
        received = re.findall(r"\beth0: *(\d+)", self.replica.run("cat", "/proc/net/dev"))[0]
        cpu = count_cpu_seconds(self.primary) + count_cpu_seconds(self.replica)
        return count_bytes_read(self.primary), count_bytes_read(self.replica), int(received), cpu

    def _paused_seconds(self) -> float:
        metrics = request_raw(Path(self.primary.url.removeprefix("unix://")), "/metrics")[1].decode()
        return sum(map(float, re.findall(r"^shoal_volume_paused_seconds_total{.+} (\S+)", metrics, re.M)))


def read_snapshot_time(host: Host) -> float:
    """Return the Unix time of the data in the host's replica, or 0 if it has none."""
    try:
        metadata = (host.root / _VOLUMES_DIR / ".copies" / VOLUME / "copy.json").read_bytes()
    except FileNotFoundError:
        return 0.0
    return datetime.fromisoformat(json.loads(metadata)["taken"]).timestamp()


def count_bytes_read(host: Host) -> int:
    return sum_process_field(host, "io", "rchar")


def _read_process_files(host: Host, name: str) -> Iterator[str]:
    """Yield a /proc file of each process outside containers. Counters include the children that have exited."""
    for process in host.group.direct_processes():
        with suppress(FileNotFoundError, ProcessLookupError):
            yield Path(f"/proc/{process.pid}/{name}").read_text()


def sum_process_field(host: Host, name: str, field: str) -> int:
    return sum(map(int, re.findall(rf"^{field}:\s+(\d+)", "".join(_read_process_files(host, name)), re.M)))


def count_cpu_seconds(host: Host) -> float:
    ticks = (
        int(field) for text in _read_process_files(host, "stat") for field in text.rpartition(")")[2].split()[11:15]
    )
    return sum(ticks) / os.sysconf("SC_CLK_TCK")
