"""Reads how much memory and how many processes the node's containers can use together.

A node that is itself a container gets less than its kernel reports. Both values can change while it runs.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

from worker.host.host import read_meminfo
from worker.runtime.cgroup_stats import host_memory, read_process_memory
from worker.runtime.cgroups import Cgroup, read_cgroup_file, read_cgroup_int

_KERNEL_PROCESS_LIMITS = (Path("/proc/sys/kernel/pid_max"), Path("/proc/sys/kernel/threads-max"))
_ZFS_CACHE_STATS = Path("/proc/spl/kstat/zfs/arcstats")


def read_memory_capacity(cgroup_root: str) -> int:
    """Return the capacity in bytes. `cgroup_root` is the parent of the containers' cgroups."""
    physical = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    limits = (cgroup.memory_limit() for cgroup in _list_enclosing_cgroups(cgroup_root))
    return min([physical, *filter(None, limits)])


def read_free_memory(cgroup_root: str) -> int:
    """Return the bytes that containers could still allocate, including reclaimable page cache."""
    meminfo = read_meminfo()
    free = meminfo["MemAvailable"]
    if meminfo["MemTotal"] >= host_memory():  # LXC shows its own memory, but the host's cache
        free += _read_reclaimable_zfs_cache()
    for cgroup in _list_enclosing_cgroups(cgroup_root):
        if limit := cgroup.memory_limit():
            free = min(free, limit - read_process_memory(cgroup))
    return max(free, 0)


def read_process_capacity(cgroup_root: str) -> int | None:
    """Return the capacity in threads, or None if the kernel hides it."""
    cgroup_files = (cgroup.controller_dir("pids") / "pids.max" for cgroup in _list_enclosing_cgroups(cgroup_root))
    limits = map(read_cgroup_int, (*_KERNEL_PROCESS_LIMITS, *cgroup_files))
    return min(filter(None, limits), default=None)


def _read_reclaimable_zfs_cache() -> int:
    """Return the bytes by which the ARC can shrink. It is the page cache of ZFS, but MemAvailable omits it."""
    rows = map(str.split, read_cgroup_file(_ZFS_CACHE_STATS).splitlines())
    sizes = {row[0]: int(row[-1]) for row in rows if row[:1] in (["size"], ["c_min"])}
    return max(sizes.get("size", 0) - sizes.get("c_min", 0), 0)


def _list_enclosing_cgroups(cgroup_root: str) -> Iterator[Cgroup]:
    root = PurePosixPath("/", cgroup_root)
    return (Cgroup(str(path)) for path in (root, *root.parents))
