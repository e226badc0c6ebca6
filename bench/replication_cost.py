"""Runs pgbench at full speed, alternately on a replicated and an unreplicated database of $SHOAL_BENCH_MB megabytes (default 2,000).

Both are on XFS. The replica shares the machine's CPUs and disk. The lag shows whether throughput was bought with fewer syncs.
"""

from __future__ import annotations

import os
import shutil
import statistics
from collections.abc import Iterator

from bench.figure import BenchResult, interleaved_medians
from bench.replicated_volume import ReplicatedVolume
from bench.replication_lag import deploy_database, fill_database, run_pgbench

ROUNDS = 9


def main() -> Iterator[BenchResult]:
    megabytes = int(os.environ.get("SHOAL_BENCH_MB", "2000"))
    with deploy_database("xfs", megabytes) as replicated:
        plain = ReplicatedVolume(replicated.lab, replicated.shared / "plain", stack="plain")
        plain.shared.mkdir(mode=0o755)
        shutil.copy(replicated.shared / "program", plain.shared)
        plain.set_copies(0)
        fill_database(plain, megabytes)
        lags = []

        def run_replicated() -> float:
            with replicated.sample_lag() as samples:
                throughput = run_pgbench(replicated)
            lags.append(max(samples))
            return throughput

        ours, theirs = interleaved_medians(ROUNDS, run_replicated, lambda: run_pgbench(plain))
    yield BenchResult(name="replicated_pgbench_max", value=ours, unit="tps", peer="unreplicated", peer_value=theirs)
    yield BenchResult(name="replicated_pgbench_lag", value=statistics.median(lags), unit="s")
