"""Keeps the protection of a running container's reservation in step with its usage and the node's size."""

from __future__ import annotations

from common.host.oom import read_oom_score, read_resident_memory, set_oom_score
from worker.engine.bundle.oom_score import choose_oom_score, reserved_memory
from worker.engine.container.container import Container
from worker.runtime.cgroup_stats import read_process_memory
from worker.runtime.cgroups import Cgroup


def update_oom_score(container: Container, cgroup: Cgroup, node_memory: int) -> None:
    host = container.host_config
    reserved = reserved_memory(host)
    if host.oom_score_adj or not reserved:
        return

    spent = _measure_spent_reservation(cgroup, reserved)
    daemon_score = read_oom_score()
    score = choose_oom_score(host, node_memory, daemon_score, spent)
    if not spent and read_oom_score(container.pid) == score:
        return

    unprotected_score = choose_oom_score(host, node_memory, daemon_score, reserved)
    for pid in cgroup.pids():
        current = read_oom_score(pid)
        is_chosen_by_process = not daemon_score < current <= unprotected_score
        if current != score and not is_chosen_by_process:
            set_oom_score(score, pid)


def _measure_spent_reservation(cgroup: Cgroup, reserved: int) -> int:
    """Return the bytes that all processes but the largest use, or 0 if the container is within its reservation."""
    usage = read_process_memory(cgroup)
    if usage <= reserved:
        return 0
    largest = max(map(read_resident_memory, cgroup.pids()), default=0)
    return max(usage - largest, 0)
