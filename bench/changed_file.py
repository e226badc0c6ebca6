"""Compares the CPU time of deploying one changed project file with that of the first deploy, for the client and the node together."""

from __future__ import annotations

import resource
import statistics
from collections.abc import Iterator

from bench.build_clients import BuildClients, build_clients
from bench.context import generate_files
from bench.figure import BenchResult
from bench.project_files import DISK_SIZE, MOUNT_MODES, deploy_baseline, write_compose_file
from bench.replicated_volume import count_cpu_seconds
from examples.lab.host import Host
from tests.harness.lab import lab

ROUNDS = 5
FILE_COUNT = 20_000
_CHANGED_FILE = "package-0/lib0/module-0.js"


def main() -> Iterator[BenchResult]:
    with lab(1, 0, new=True, disk=DISK_SIZE) as cluster_lab, build_clients() as baseline:
        host = cluster_lab.hosts[0]
        deploy_baseline(host, baseline)
        for mode in MOUNT_MODES:
            yield _measure_change(host, mode)


def _measure_change(host: Host, mode: str) -> BenchResult:
    name = f"change_1_of_{FILE_COUNT}_files_{mode}"
    with build_clients() as client:
        generate_files(client.project_dir, FILE_COUNT)
        write_compose_file(client, name, [f"./node_modules:/files:{mode}"])
        first_deploy = _measure_up(host, client)

        changes = []
        for version in range(ROUNDS):
            content = f"version {version}"
            (client.project_dir / "node_modules" / _CHANGED_FILE).write_text(content)
            changes.append(_measure_up(host, client))
            if host.shoal("exec", f"{name}_app", "cat", f"/files/{_CHANGED_FILE}") != content:
                raise RuntimeError(f"the task of {name} lacks the changed file")
        client.time_shoal(host.url, "down")

    change = statistics.median(changes)
    return BenchResult(name=name, value=change, unit="CPU s", peer="first deploy", peer_value=first_deploy)


def _measure_up(host: Host, client: BuildClients) -> float:
    before = _count_total_cpu_seconds(host)
    client.time_shoal(host.url, "up", "--wait")
    return _count_total_cpu_seconds(host) - before


def _count_total_cpu_seconds(host: Host) -> float:
    clients = resource.getrusage(resource.RUSAGE_CHILDREN)
    return clients.ru_utime + clients.ru_stime + count_cpu_seconds(host)
