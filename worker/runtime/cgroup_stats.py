"""Reads a container's cgroup counters in the format of Docker's stats: cpu_stats, memory_stats, blkio_stats and pids_stats."""

from __future__ import annotations

import os
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from typing import Any

from common.host.container_stats import block_io_bytes, memory_working_set
from worker.runtime.base import ResourceUsage
from worker.runtime.cgroups import Cgroup, read_cgroup_file, read_cgroup_int, read_cgroup_key_values

_NS_PER_TICK = 1_000_000_000 // os.sysconf("SC_CLK_TCK")
_IO_BYTES_KEY = "io_service_bytes_recursive"
_V1_BLKIO_FILES = {
    _IO_BYTES_KEY: ("blkio.io_service_bytes_recursive", "blkio.throttle.io_service_bytes_recursive"),
    "io_serviced_recursive": ("blkio.io_serviced_recursive", "blkio.throttle.io_serviced_recursive"),
    "io_queue_recursive": ("blkio.io_queued_recursive",),
    "io_service_time_recursive": ("blkio.io_service_time_recursive",),
    "io_wait_time_recursive": ("blkio.io_wait_time_recursive",),
    "io_merged_recursive": ("blkio.io_merged_recursive",),
    "io_time_recursive": ("blkio.time_recursive",),
    "sectors_recursive": ("blkio.sectors_recursive",),
}


def read_cgroup_stats(cgroup: Cgroup) -> dict[str, Any]:
    """Return one sample. The counters are zero if the cgroup no longer exists."""
    is_v2 = cgroup.hierarchies.version == 2
    cpu = _cpu_v2(cgroup) if is_v2 else _cpu_v1(cgroup)
    cpu |= {"system_cpu_usage": host_cpu_total_time(), "online_cpus": len(os.sched_getaffinity(0))}
    return {
        "cpu_stats": cpu,
        "memory_stats": _memory_v2(cgroup) if is_v2 else _memory_v1(cgroup),
        "blkio_stats": _blkio_v2(cgroup) if is_v2 else _blkio_v1(cgroup),
        "pids_stats": _pids_stats(cgroup),
    }


def read_cgroup_usage(cgroup: Cgroup) -> ResourceUsage:
    """Return the basic usage counters. This reads a quarter of the files that `read_cgroup_stats` does, so it suits polling."""
    memory = cgroup.controller_dir("memory")
    if cgroup.hierarchies.version == 2:
        usage, disks = read_cgroup_int(memory / "memory.current"), _blkio_v2(cgroup)
    else:
        usage, disks = (
            read_cgroup_int(memory / "memory.usage_in_bytes"),
            {_IO_BYTES_KEY: _read_blkio_v1_entries(cgroup, _V1_BLKIO_FILES[_IO_BYTES_KEY])},
        )
    detail = {"usage": usage, "stats": read_cgroup_key_values(memory / "memory.stat")}
    return ResourceUsage(read_cpu_time(cgroup), memory_working_set(detail), sum(block_io_bytes({"blkio_stats": disks})))


def read_cpu_time(cgroup: Cgroup) -> int:
    """Return the cgroup's CPU time in nanoseconds."""
    if cgroup.hierarchies.version == 2:
        return read_cgroup_key_values(cgroup.controller_dir("cpu") / "cpu.stat").get("usage_usec", 0) * 1000
    return read_cgroup_int(cgroup.controller_dir("cpuacct") / "cpuacct.usage") or 0


def read_process_memory(cgroup: Cgroup) -> int:
    """Return the bytes of anonymous and shared memory. Unlike the working set, this excludes active page cache too."""
    stats = read_cgroup_key_values(cgroup.controller_dir("memory") / "memory.stat")
    keys = ("anon", "shmem") if cgroup.hierarchies.version == 2 else ("total_rss", "total_shmem")
    return sum(stats.get(key, 0) for key in keys)


def _cpu_v1(cgroup: Cgroup) -> dict[str, Any]:
    directory = cgroup.controller_dir("cpuacct")
    modes = read_cgroup_key_values(directory / "cpuacct.stat")
    throttling = read_cgroup_key_values(cgroup.controller_dir("cpu") / "cpu.stat")
    return {
        "cpu_usage": {
            "total_usage": read_cgroup_int(directory / "cpuacct.usage") or 0,
            "percpu_usage": [int(ns) for ns in read_cgroup_file(directory / "cpuacct.usage_percpu").split()],
            "usage_in_kernelmode": modes.get("system", 0) * _NS_PER_TICK,
            "usage_in_usermode": modes.get("user", 0) * _NS_PER_TICK,
        },
        "throttling_data": _throttling_data(throttling, throttling.get("throttled_time", 0)),
    }


def _cpu_v2(cgroup: Cgroup) -> dict[str, Any]:
    values = read_cgroup_key_values(cgroup.controller_dir("cpu") / "cpu.stat")
    return {
        "cpu_usage": {
            "total_usage": values.get("usage_usec", 0) * 1000,
            "usage_in_kernelmode": values.get("system_usec", 0) * 1000,
            "usage_in_usermode": values.get("user_usec", 0) * 1000,
        },
        "throttling_data": _throttling_data(values, values.get("throttled_usec", 0) * 1000),
    }


def _throttling_data(values: dict[str, int], nanoseconds: int) -> dict[str, int]:
    return {
        "periods": values.get("nr_periods", 0),
        "throttled_periods": values.get("nr_throttled", 0),
        "throttled_time": nanoseconds,
    }


def host_cpu_total_time() -> int:
    """Return the total time of all CPUs in nanoseconds, including idle time."""
    return sum(_host_cpu_times())


def host_cpu_busy_time() -> int:
    """Return the time that all CPUs have spent busy, in nanoseconds."""
    times = _host_cpu_times()
    return sum(times) - sum(times[3:5])  # idle and iowait


def _host_cpu_times() -> list[int]:
    """Return the first seven CPU fields of /proc/stat (those Docker counts) in nanoseconds."""
    fields = read_cgroup_file(Path("/proc/stat")).partition("\n")[0].split()[1:8]
    return [int(ticks) * _NS_PER_TICK for ticks in fields]


def _memory_v1(cgroup: Cgroup) -> dict[str, Any]:
    directory = cgroup.controller_dir("memory")
    return {
        "usage": read_cgroup_int(directory / "memory.usage_in_bytes") or 0,
        "max_usage": read_cgroup_int(directory / "memory.max_usage_in_bytes") or 0,
        "failcnt": read_cgroup_int(directory / "memory.failcnt") or 0,
        "limit": _effective_memory_limit(read_cgroup_int(directory / "memory.limit_in_bytes")),
        "stats": read_cgroup_key_values(directory / "memory.stat"),
    }


def _memory_v2(cgroup: Cgroup) -> dict[str, Any]:
    directory = cgroup.controller_dir("memory")
    failures = read_cgroup_key_values(directory / "memory.events").get("oom", 0)
    return {
        "usage": read_cgroup_int(directory / "memory.current") or 0,
        **({"failcnt": failures} if failures else {}),
        "limit": _effective_memory_limit(read_cgroup_int(directory / "memory.max")),
        "stats": read_cgroup_key_values(directory / "memory.stat"),
    }


def _effective_memory_limit(bytes_: int | None) -> int:
    """Cap a memory limit at the host's memory, which is also the value for no limit."""
    return min(bytes_ or host_memory(), host_memory())


@cache
def host_memory() -> int:
    """Return the host's physical memory in bytes."""
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


def _pids_stats(cgroup: Cgroup) -> dict[str, int]:
    directory = cgroup.controller_dir("pids")
    limit = read_cgroup_int(directory / "pids.max")
    return {"current": read_cgroup_int(directory / "pids.current") or 0} | ({"limit": limit} if limit else {})


def _blkio_v1(cgroup: Cgroup) -> dict[str, Any]:
    return {name: _read_blkio_v1_entries(cgroup, files) for name, files in _V1_BLKIO_FILES.items()}


def _read_blkio_v1_entries(cgroup: Cgroup, files: Iterable[str]) -> list[dict[str, Any]]:
    directory = cgroup.controller_dir("blkio")
    return next(
        (entries for file in files if (entries := _parse_blkio_entries(read_cgroup_file(directory / file)))), []
    )


def _parse_blkio_entries(text: str) -> list[dict[str, Any]]:
    """Parse lines such as "8:0 Read 4096", or "8:0 4096" in files without an operation column."""
    entries = []
    for fields in map(str.split, text.splitlines()):
        if len(fields) >= 2 and ":" in fields[0]:
            major, minor = fields[0].split(":")
            operation = fields[1].lower() if len(fields) == 3 else ""
            entries.append({"major": int(major), "minor": int(minor), "op": operation, "value": int(fields[-1])})
    return entries


def _blkio_v2(cgroup: Cgroup) -> dict[str, Any]:
    """Parse io.stat, whose lines look like "8:0 rbytes=1 wbytes=2 rios=3 wios=4 dbytes=5 dios=6"."""
    stats: dict[str, Any] = dict.fromkeys(_V1_BLKIO_FILES)
    sizes, counts = [], []
    for fields in map(str.split, read_cgroup_file(cgroup.controller_dir("io") / "io.stat").splitlines()):
        major, minor = fields[0].split(":")
        values = dict(field.split("=") for field in fields[1:] if "=" in field)
        device: dict[str, Any] = {"major": int(major), "minor": int(minor)}
        sizes += [device | {"op": op, "value": int(values.get(f"{op[0]}bytes", 0))} for op in ("read", "write")]
        counts += [device | {"op": op, "value": int(values.get(f"{op[0]}ios", 0))} for op in ("read", "write")]
    return stats | {"io_service_bytes_recursive": sizes, "io_serviced_recursive": counts}
