"""Compares `hollow` on a real single-member etcd with the same run on Raft. Both keep their data on tmpfs."""

from __future__ import annotations

from bench.figure import BenchResult
from bench.hollow import measure, process_cpu_seconds
from tests.harness.etcd import etcd


def main(nodes: int = 1000, tasks: int = 30_000) -> list[BenchResult]:
    on_raft = measure(nodes, tasks)
    with etcd() as servers:
        on_etcd = measure(nodes, tasks, store=servers.store)
        process = servers.leader.process
        assert process is not None
        server_cpu = process_cpu_seconds(process)

    def compare(name: str, unit: str, value: float, peer_value: float) -> BenchResult:
        return BenchResult(name=name, value=value, unit=unit, peer="Raft", peer_value=peer_value)

    return [
        compare("etcd_all_tasks_running_s", "s", on_etcd.placed, on_raft.placed),
        compare("etcd_manager_cpu_s", "s", on_etcd.manager_cpu, on_raft.manager_cpu),
        compare("etcd_workers_cpu_s", "s", on_etcd.workers_cpu, on_raft.workers_cpu),
        compare("etcd_manager_mb", "MB", on_etcd.manager_mb, on_raft.manager_mb),
        BenchResult(name="etcd_server_cpu_s", value=server_cpu, unit="s"),
    ]
