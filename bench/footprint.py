"""Measures the memory, idle CPU and disk writes of three managers that run five small stacks with default settings.

The stacks have 15 tasks, 5 HTTPS routes and 4 replicated volumes with daily backups. Two volumes hold idle PostgreSQL databases,
one is unchanged, and one gets an append per second. Each result is that of the server with the highest value.
"""

from __future__ import annotations

import json
import os
import statistics
import time
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from bench.figure import BenchResult
from bench.replicated_volume import DISK, count_cpu_seconds, sum_process_field
from examples.lab.host import Host
from tests.databases.bank_cluster import HOST_MOUNTS
from tests.harness.lab import ClusterLab, lab, tasks_on

SETTLING_SECONDS = 90
OBSERVED_SECONDS = 180
_SAMPLE_INTERVAL = 2  # seconds
_DATABASE_PROGRAM = """
PATH=$(echo /usr/lib/postgresql/*/bin | tr ' ' '\\n' | tail -n 1):$PATH
as_postgres='/usr/bin/setpriv --reuid postgres --regid postgres --clear-groups'
mkdir -p /data/db && chown postgres /data/db
$as_postgres initdb -D /data/db --auth=trust --locale=C --no-sync
exec $as_postgres postgres -D /data/db -k ''
"""
_DATA_PROGRAMS = {
    "shop": _DATABASE_PROGRAM,
    "blog": _DATABASE_PROGRAM,
    "events": "while sleep 1; do date >>/data/log; done",
    "files": "date >/data/file; exec sleep 86400",
    "site": "",
}


def main() -> Iterator[BenchResult]:
    with (
        TemporaryDirectory(dir=DISK, prefix="shoal-footprint-") as directory,
        lab(3, 0, new=True, disks=directory, disk=4 << 30) as testbed,
    ):
        _deploy_stacks(testbed, Path(directory))
        time.sleep(SETTLING_SECONDS)
        tasks = _running_task_ids(testbed)
        results = list(_observe(testbed.hosts))
        assert len(tasks) == 15, "not all tasks are running"
        assert _running_task_ids(testbed) == tasks, "tasks were replaced, so the cluster was not idle"
        yield from results


def _deploy_stacks(testbed: ClusterLab, directory: Path) -> None:
    manager = testbed.managers[0]
    manager.shoal("swarm", "update", "--shared-paths", ",".join(HOST_MOUNTS))
    manager.shoal("volume", "target", "add", "spare", "nodes:manager2,manager3")
    for name, program in _DATA_PROGRAMS.items():
        file = directory / f"{name}.json"
        file.write_text(json.dumps(_compose_project(name, program)))
        manager.shoal("up", "-d", "-f", str(file), timeout=600)


def _compose_project(name: str, program: str) -> dict[str, Any]:
    common = {"image": "busybox", "pull_policy": "never", "restart": "always"}
    web = {
        **common,
        "command": ["httpd", "-f"],
        "deploy": {"replicas": 2 if program else 3},
        "x-shoal": {"web": f"{name}.localhost:80"},
    }
    if not program:
        return {"name": name, "services": {"web": web}}

    data = {
        **common,
        "command": ["sh", "-c", program.replace("$", "$$")],
        "volumes": ["data:/data", *(f"{path}:{path}:ro" for path in HOST_MOUNTS)],
    }
    volume = {"x-shoal": {"copies": 1, "backup": {"to": "spare", "every": "24h"}}}
    return {"name": name, "services": {"web": web, "data": data}, "volumes": {"data": volume}}


def _running_task_ids(testbed: ClusterLab) -> set[str]:
    return {id for host in testbed.hosts for id in tasks_on(host)}


def _observe(hosts: list[Host]) -> Iterator[BenchResult]:
    cpu_before = {host: count_cpu_seconds(host) for host in hosts}
    written_before = {host: _count_bytes_written(host) for host in hosts}
    started = time.monotonic()
    memory = []
    loads = []
    while time.monotonic() < started + OBSERVED_SECONDS:
        time.sleep(_SAMPLE_INTERVAL)
        memory.append(max(sum_process_field(host, "smaps_rollup", "Pss") for host in hosts) * 1024 / 1e6)
        loads.append(os.getloadavg()[0])

    seconds = time.monotonic() - started
    cpu = max(count_cpu_seconds(host) - cpu_before[host] for host in hosts)
    written = max(_count_bytes_written(host) - written_before[host] for host in hosts)
    yield BenchResult(name="pss_p50", value=statistics.median(memory), unit="MB")
    yield BenchResult(name="pss_max", value=max(memory), unit="MB")
    yield BenchResult(name="idle_cpu", value=100 * cpu / seconds, unit="%")
    yield BenchResult(name="disk_writes", value=written / seconds * 86400 / 1e9, unit="GB/day")
    yield BenchResult(name="load_average", value=statistics.mean(loads), unit="")


def _count_bytes_written(host: Host) -> int:
    """Return what the host's block device has received, including the file system's journal."""
    device = host.disk.stat().st_dev
    fields = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
    return int(fields[6]) * 512
