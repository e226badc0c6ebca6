"""Measures what replication costs with default settings, by file system, database size and number of files.

The load is 50 pgbench transactions or one new file per second. The lag is the age of the snapshot on the replica's disk.
Both nodes share the machine's CPUs and disk.
The 20 GB database is aged for 30 minutes first, and is skipped unless the disk has space for two copies.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import time
from collections.abc import Generator, Iterator
from contextlib import contextmanager

from bench.figure import BenchResult
from bench.replicated_volume import DISK, ReplicatedVolume, SyncFigures, deploy_volume

MB = 10**6
OBSERVED_SECONDS = 90
PGBENCH_SECONDS = 15
WARMUP_SECONDS = 330  # until its first checkpoint, PostgreSQL may write nothing but its log
AGING_SECONDS = 1800
_FILL_FACTOR = 20  # percent; fewer rows per page make a large database faster to create
_MB_PER_SCALE = 70.5
_DATABASE_PROGRAM = """
PATH=$(echo /usr/lib/postgresql/*/bin | tr ' ' '\\n' | tail -n 1):$PATH
as_postgres='/usr/bin/setpriv --reuid postgres --regid postgres --clear-groups'
mkdir -p /data/db /shared/db && chown postgres /data/db /shared/db
$as_postgres initdb -D /data/db --auth=trust --locale=C --no-sync
exec $as_postgres postgres -D /data/db -c listen_addresses= -k /shared/db
"""
_FILES_PROGRAM = """
trap exit INT
mkdir -p /data/0
while sleep 1; do head -c 16384 /dev/urandom >/data/0/new-$(date +%s); done
"""
Measurement = Generator[BenchResult, None, SyncFigures]


def main() -> Iterator[BenchResult]:
    for filesystem in ("ext4", "btrfs", "xfs"):
        few = yield from measure_files(filesystem, 20_000)
        many = yield from measure_files(filesystem, 200_000)
        yield _compare(
            f"{filesystem}_200000_files_freeze",
            many.median_freeze * 1000,
            "ms",
            "20,000 files",
            few.median_freeze * 1000,
        )
        small = yield from measure_database(filesystem, 200)
        medium = yield from measure_database(filesystem, 2000)

    if shutil.disk_usage(DISK).free < 48_000 * MB:
        print(f"skipping the 20 GB database, which needs 48 GB in {DISK}", file=sys.stderr)
        return
    large = yield from measure_database("xfs", 20_000, AGING_SECONDS)
    yield _compare("xfs_20000mb_freeze", large.median_freeze * 1000, "ms", "200 MB", small.median_freeze * 1000)
    yield _compare("xfs_20000mb_memory", large.peak_memory / MB, "MB", "2 GB", medium.peak_memory / MB)


def measure_files(filesystem: str, count: int) -> Measurement:
    with deploy_files(filesystem, count) as volume:
        return (yield from _report(f"{filesystem}_{count}_files", volume.observe(OBSERVED_SECONDS)))


def measure_database(filesystem: str, megabytes: int, aging_seconds: float = WARMUP_SECONDS) -> Measurement:
    name = f"{filesystem}_{megabytes}mb"
    with deploy_database(filesystem, megabytes) as volume, steady_load(volume):
        time.sleep(aging_seconds)
        return (yield from _report(name, volume.observe(OBSERVED_SECONDS)))


@contextmanager
def deploy_files(filesystem: str, count: int) -> Iterator[ReplicatedVolume]:
    with deploy_volume(filesystem, _FILES_PROGRAM) as volume:
        for number in range(count // 1000):
            directory = volume.data_dir / str(number)
            directory.mkdir(exist_ok=True)
            for name in range(1000):
                (directory / str(name)).write_text(f"{number} {name}")
        volume.set_copies(1)
        yield volume


@contextmanager
def deploy_database(filesystem: str, megabytes: int, workers: int = 2) -> Iterator[ReplicatedVolume]:
    with deploy_volume(filesystem, _DATABASE_PROGRAM, workers) as volume:
        fill_database(volume, megabytes)
        volume.set_copies(1)
        wait_for_database(volume)
        yield volume


def fill_database(volume: ReplicatedVolume, megabytes: int) -> None:
    wait_for_database(volume)
    fill = _client_command(volume, "pgbench", "-iq", f"-F{_FILL_FACTOR}", f"-s{round(megabytes / _MB_PER_SCALE)}")
    subprocess.run(fill, capture_output=True, check=True)
    subprocess.run(_client_command(volume, "psql", "-qXc", "CHECKPOINT"), check=True)


@contextmanager
def steady_load(volume: ReplicatedVolume, *, may_disconnect: bool = False) -> Iterator[None]:
    command = _client_command(volume, "pgbench", "-n", "-c4", "-R50", "-T86400")
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as pgbench:
        try:
            yield
            assert may_disconnect or pgbench.poll() is None, "pgbench has failed"
        finally:
            pgbench.terminate()


def run_pgbench(volume: ReplicatedVolume) -> float:
    """Return the transactions per second."""
    command = _client_command(volume, "pgbench", "-n", "-c4", f"-T{PGBENCH_SECONDS}")
    return float(re.findall(r"^tps = (\S+)", subprocess.check_output(command, text=True), re.M)[0])


def wait_for_database(volume: ReplicatedVolume) -> None:
    command = _client_command(volume, "pg_isready", "-q")
    volume.lab.cluster.until(lambda: not subprocess.call(command), "PostgreSQL accepts connections", timeout=600)


def _client_command(volume: ReplicatedVolume, *command: str) -> list[str]:
    return ["env", f"PGHOST={volume.shared / 'db'}", "PGUSER=postgres", *command]


def _report(name: str, figures: SyncFigures) -> Measurement:
    yield BenchResult(name=f"{name}_freeze_p50", value=figures.median_freeze * 1000, unit="ms")
    yield BenchResult(name=f"{name}_freeze_max", value=figures.max_freeze * 1000, unit="ms")
    yield BenchResult(name=f"{name}_lag_p99", value=figures.lag_p99, unit="s")
    yield _compare(f"{name}_primary_read", figures.primary_read / 1000, "kB", "changed blocks", figures.changed / 1000)
    yield _compare(f"{name}_replica_read", figures.replica_read / 1000, "kB", "changed blocks", figures.changed / 1000)
    yield BenchResult(name=f"{name}_cpu_both_nodes", value=figures.cpu_share * 100, unit="%")
    return figures


def _compare(name: str, value: float, unit: str, peer: str, peer_value: float) -> BenchResult:
    return BenchResult(name=name, value=value, unit=unit, peer=peer, peer_value=peer_value)
