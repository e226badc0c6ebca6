"""Runs pgbench at full speed, alternately on a replicated and an unreplicated database of $SHOAL_BENCH_MB megabytes (default 2,000).

All are on XFS. The replica shares the machine's CPUs and disk. The lag shows whether throughput was bought with fewer syncs.
A third database gives the floor of replication by snapshots: its tables are cloned as often, but nothing is paused, read or sent.
"""

from __future__ import annotations

import os
import shutil
import statistics
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from bench.figure import BenchResult, interleaved_medians
from bench.replicated_volume import ReplicatedVolume
from bench.replication_lag import deploy_database, fill_database, run_pgbench
from worker.storage.replication.extents import minimize_cow_extent_size, update_clone
from worker.storage.replication.shadows import MIN_SHADOWED_SIZE

ROUNDS = 9
SNAPSHOT_INTERVAL = 5.0  # seconds, as the default sync interval of a busy volume


def main() -> Iterator[BenchResult]:
    megabytes = int(os.environ.get("SHOAL_BENCH_MB", "2000"))
    with deploy_database("xfs", megabytes) as replicated:
        plain = _deploy_unreplicated(replicated, "plain", megabytes)
        cloned = _deploy_unreplicated(replicated, "cloned", megabytes)
        lags = []
        profiles = []

        def run_replicated() -> float:
            with replicated.sample_lag() as samples:
                throughput, profile = _run_with_profile(replicated)
            lags.append(max(samples))
            profiles.append(profile)
            return throughput

        ours, theirs, floor = interleaved_medians(
            ROUNDS, run_replicated, lambda: run_pgbench(plain), lambda: _run_with_snapshots(cloned)
        )

    yield BenchResult(name="replicated_pgbench_max", value=ours, unit="tps", peer="unreplicated", peer_value=theirs)
    yield BenchResult(name="snapshots_pgbench_max", value=floor, unit="tps", peer="unreplicated", peer_value=theirs)
    yield BenchResult(name="replicated_pgbench_lag", value=statistics.median(lags), unit="s")
    for name in profiles[0]:
        share = statistics.median(profile[name] for profile in profiles)
        yield BenchResult(name=f"replicated_pgbench_{name}", value=share * 100, unit="%")


def _deploy_unreplicated(replicated: ReplicatedVolume, stack: str, megabytes: int) -> ReplicatedVolume:
    volume = ReplicatedVolume(replicated.lab, replicated.shared / stack, stack=stack)
    volume.shared.mkdir(mode=0o755)
    shutil.copy(replicated.shared / "program", volume.shared)

    volume.manager.docker("node", "update", "--availability", "pause", volume.replica.name)
    volume.set_copies(0)
    fill_database(volume, megabytes)
    volume.manager.docker("node", "update", "--availability", "active", volume.replica.name)
    return volume


def _run_with_profile(volume: ReplicatedVolume) -> tuple[float, dict[str, float]]:
    """Return the throughput, and each cost as a share of the elapsed time."""
    started = time.monotonic()
    before = volume.read_cost_seconds()
    throughput = run_pgbench(volume)
    after = volume.read_cost_seconds()
    elapsed = time.monotonic() - started
    return throughput, {name: (after[name] - before[name]) / elapsed for name in after}


def _run_with_snapshots(volume: ReplicatedVolume) -> float:
    done = threading.Event()

    def clone_periodically() -> None:
        while not done.wait(SNAPSHOT_INTERVAL):
            _clone_tables(volume)

    _clone_tables(volume)
    with ThreadPoolExecutor() as executor:
        cloning = executor.submit(clone_periodically)
        try:
            throughput = run_pgbench(volume)
        finally:
            done.set()
    cloning.result()
    return throughput


def _clone_tables(volume: ReplicatedVolume) -> None:
    tables = [path for path in volume.data_dir.glob("db/base/*/[0-9]*") if path.stat().st_size >= MIN_SHADOWED_SIZE]
    assert tables, "the database is not on the primary's node"
    for table in tables:
        clone = volume.data_dir / f"clone-{table.parent.name}-{table.name}"
        clone.touch()
        with table.open("rb") as source, clone.open("r+b") as target:
            minimize_cow_extent_size(source.fileno())
            update_clone(source.fileno(), target.fileno())
