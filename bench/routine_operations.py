"""Measures a healthy replica's lag during a backup, a rebuild and a move, and what a backup of an unchanged volume reads.

The volume is a PostgreSQL database of $SHOAL_BENCH_MB megabytes (10,000 by default) on XFS, under 50 transactions per second. All
nodes share the machine's CPUs and disk, which needs space for three and a half copies.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator

from bench.figure import BenchResult
from bench.replicated_volume import VOLUME, ReplicatedVolume, count_bytes_read, read_snapshot_time
from bench.replication_lag import MB, deploy_database, steady_load, wait_for_database

_BASELINE_SECONDS = 30
_TIMEOUT = 3600  # seconds


def main() -> Iterator[BenchResult]:
    with deploy_database("xfs", int(os.environ.get("SHOAL_BENCH_MB", "10000")), workers=3) as volume:
        volume.manager.shoal("volume", "target", "add", "bench", str(volume.shared / "repository"))
        with steady_load(volume):
            volume.wait_for_replica()
            baseline = _measure_worst_lag(volume, lambda _: time.sleep(_BASELINE_SECONDS))

        for name, operation in (("backup", _back_up_on_schedule), ("rebuild", _add_replica), ("move", _move)):
            if operation is _move:
                _remove_replica(volume)
            with steady_load(volume, may_disconnect=operation is _move):
                volume.wait_for_replica()
                started = time.monotonic()
                lag = _measure_worst_lag(volume, operation)
            yield BenchResult(name=f"{name}_lag_max", value=lag, unit="s", peer="undisturbed", peer_value=baseline)
            yield BenchResult(name=f"{name}_duration", value=time.monotonic() - started, unit="s")
        yield _measure_unchanged_backup(volume)


def _measure_worst_lag(volume: ReplicatedVolume, operation: Callable[[ReplicatedVolume], None]) -> float:
    with volume.sample_lag() as lags:
        operation(volume)
    return max(lags)


def _back_up_on_schedule(volume: ReplicatedVolume) -> None:
    volume.set_copies(1, backup={"to": "bench", "every": "1m"})
    snapshots = volume.shared / "repository/snapshots"
    volume.lab.cluster.until(lambda: any(snapshots.glob("*")), "the backup is saved", timeout=_TIMEOUT)
    volume.set_copies(1)


def _add_replica(volume: ReplicatedVolume) -> None:
    spare = volume.lab.workers[-1]
    volume.manager.docker("node", "update", "--availability", "active", spare.name)
    volume.set_copies(2)
    volume.lab.cluster.until(lambda: read_snapshot_time(spare), "the new replica is complete", timeout=_TIMEOUT)


def _remove_replica(volume: ReplicatedVolume) -> None:
    spare = volume.lab.workers[-1]
    volume.manager.docker("node", "update", "--availability", "drain", spare.name)
    volume.set_copies(1)
    replicas = spare.root / "var/lib/shoal/volumes/.copies"
    volume.lab.cluster.until(lambda: not any(replicas.iterdir()), "the second replica is deleted", timeout=600)
    spare.run("fstrim", "--quiet-unsupported", "/var/lib/shoal/volumes", timeout=600)
    volume.manager.docker("node", "update", "--availability", "active", spare.name)


def _move(volume: ReplicatedVolume) -> None:
    volume.primary = volume.lab.workers[-1]
    volume.manager.shoal("volume", "move", VOLUME, volume.primary.name, timeout=_TIMEOUT)
    wait_for_database(volume)


def _measure_unchanged_backup(volume: ReplicatedVolume) -> BenchResult:
    volume.manager.shoal("compose", "-f", str(volume.shared / "compose.json"), "stop", timeout=600)
    volume.wait_for_replica()
    reads = []
    for _ in range(2):
        before = count_bytes_read(volume.primary)
        volume.manager.shoal("volume", "backup", "--to", "bench", VOLUME, timeout=_TIMEOUT)
        reads.append((count_bytes_read(volume.primary) - before) / MB)
    return BenchResult(
        name="unchanged_backup_read", value=reads[1], unit="MB", peer="first backup", peer_value=reads[0]
    )
