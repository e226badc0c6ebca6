"""Estimates whether replacements fit into the node's memory next to the tasks that are still stopping."""

from __future__ import annotations

from collections.abc import Iterable

from common.errors import ShoalError
from worker.engine.container.container import Container
from worker.host.host import read_meminfo
from worker.runtime.cgroup_stats import read_cgroup_usage
from worker.runtime.cgroups import Cgroup
from worker.runtime.layout import OciBundleLayout

MEMORY_MARGIN = 128 << 20  # bytes that stay free


def has_memory_for_replacements(stopping: Iterable[Container]) -> bool:
    """Assume that each replacement needs as much as its predecessor uses. All count, because one deploy replaces many. Blocking."""
    try:
        paths = filter(None, (OciBundleLayout(each.id, each.bundle).cgroup_path() for each in stopping))
        needed = sum(read_cgroup_usage(Cgroup(path)).memory for path in paths)
        return read_meminfo()["MemAvailable"] >= needed + MEMORY_MARGIN
    except (ShoalError, OSError):  # one has just exited, and the next check does without it
        return False
