"""Compares a pool file with the journaled ext4 disk that holds it, without replication. The disk is a loop device with direct I/O."""

from __future__ import annotations

import os
import re
import select
import shutil
import statistics
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.figure import BenchResult, interleaved_medians
from bench.replicated_volume import DISK
from shoal.install.volume_pool import plan_volume_pool
from tests.harness.filesystems import MIB, mounted_filesystem
from worker.volumes.pool import devices

ROUNDS = 7
_COMMITS = 500
_FLUSH_FIELD = 15  # of /sys/block/DEVICE/stat


def main() -> Iterator[BenchResult]:
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(TemporaryDirectory(dir=DISK, prefix="shoal-pool-")))
        scratch.chmod(0o755)
        disk = stack.enter_context(mounted_filesystem(scratch, "ext4", 8192 * MIB))
        device = devices.find_mounted_device(disk)
        devices.run_tool("losetup", "--direct-io=on", device)
        plan = plan_volume_pool(disk / "shoal", "file")
        assert plan is not None
        plan.create()
        stack.callback(devices.unmount_pool, plan.layout.mount_point)
        plan.layout.root.chmod(0o755)
        in_pool = stack.enter_context(_run_database(plan.layout.mount_point / "db"))
        on_ext4 = stack.enter_context(_run_database(disk / "db"))

        for name, unit, measure in (
            ("pool_fdatasync", "µs", _time_commit),
            ("pool_flushes_per_commit", "", partial(_count_flushes, device)),
            ("pool_sequential_write", "MB/s", _measure_write_speed),
            ("pool_pgbench_max", "tps", _run_pgbench),
        ):
            ours, theirs = interleaved_medians(ROUNDS, partial(measure, in_pool), partial(measure, on_ext4))
            yield BenchResult(name=name, value=ours, unit=unit, peer="ext4", peer_value=theirs)

        shared, unshared = interleaved_medians(
            ROUNDS, partial(_count_flushes_with_shadowed_log, device, in_pool), partial(_count_flushes, device, in_pool)
        )
        yield BenchResult(
            name="shadowed_log_flushes_per_commit", value=shared, unit="", peer="no shadow", peer_value=unshared
        )


@contextmanager
def _run_database(directory: Path) -> Iterator[Path]:
    directory.mkdir()
    shutil.chown(directory, "postgres")
    _run_as_postgres(directory, "initdb", "--auth=trust", "--locale=C", "--no-sync")
    _run_as_postgres(directory, "pg_ctl", "start", "-l", "log", "-o", f"-c listen_addresses= -k {directory}")
    server = os.pidfd_open(int((directory / "postmaster.pid").read_text().split()[0]))
    try:
        _run_as_postgres(directory, "pgbench", "-iq", "-s10")
        _run_as_postgres(directory, "psql", "-c", "CHECKPOINT")
        yield directory
    finally:
        _run_as_postgres(directory, "pg_ctl", "stop")
        select.select([server], [], [])  # pg_ctl returns while the process still uses the file system
        os.close(server)


def _run_as_postgres(directory: Path, program: str, *arguments: str) -> str:
    command = [str(max(Path("/usr/lib/postgresql").glob(f"*/bin/{program}"))), *arguments]
    environment = {"PGDATA": str(directory), "PGHOST": str(directory)}
    return subprocess.check_output(
        command, user="postgres", cwd=directory, env=environment, text=True, stderr=subprocess.STDOUT
    )


def _run_pgbench(directory: Path) -> float:
    return float(re.findall(r"^tps = (\S+)", _run_as_postgres(directory, "pgbench", "-n", "-c4", "-T5"), re.M)[0])


def _time_commit(directory: Path) -> float:
    """Return the median microseconds to overwrite a page durably, as a database does in its log."""
    durations = []
    with (directory / "commits").open("wb") as file:
        for _ in range(_COMMITS):
            started = time.perf_counter()
            os.pwrite(file.fileno(), bytes(8192), 0)
            os.fdatasync(file.fileno())
            durations.append(time.perf_counter() - started)
    return statistics.median(durations) * 10**6


def _count_flushes(device: Path, directory: Path) -> float:
    counters = Path("/sys/block", device.name, "stat")
    _run_as_postgres(directory, "psql", "-c", "CHECKPOINT")  # then each commit logs a full page, as in a large database
    before = int(counters.read_text().split()[_FLUSH_FIELD])
    _run_as_postgres(directory, "pgbench", "-n", "-R100", "-t100")
    return (int(counters.read_text().split()[_FLUSH_FIELD]) - before) / 100


def _count_flushes_with_shadowed_log(device: Path, directory: Path) -> float:
    """Measure what replication's copy-on-write costs even while no sync runs."""
    devices.run_tool("cp", "-a", "--reflink=always", directory / "pg_wal", directory / "shadow")
    flushes = _count_flushes(device, directory)
    shutil.rmtree(directory / "shadow")
    return flushes


def _measure_write_speed(directory: Path) -> float:
    data = os.urandom(MIB) * 128
    with (directory / "large").open("wb") as file:
        started = time.perf_counter()
        file.write(data)
        os.fsync(file.fileno())
        return len(data) / 10**6 / (time.perf_counter() - started)
