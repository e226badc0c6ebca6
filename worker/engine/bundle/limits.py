"""Converts validated resource limits to OCI's linux.resources, for a new bundle or for updating a running container."""

from __future__ import annotations

import os
from collections.abc import Iterable
from typing import Any

from common.model.container import Resources, ThrottleDevice

_CPU_PERIOD = 100_000  # microseconds


def oci_resources(resources: Resources, *, for_update: bool = False) -> dict[str, Any]:
    """Return only the limits that are set. Device rules come from worker/engine/spec/devices.py."""
    sections = {
        "memory": _memory_limits(resources),
        "cpu": _cpu_limits(resources, for_update=for_update),
        "pids": _pids_limit(resources, for_update=for_update),
        "blockIO": _block_io_limits(resources),
    }
    return {name: section for name, section in sections.items() if section}


def _memory_limits(resources: Resources) -> dict[str, Any]:
    memory: dict[str, Any] = {}
    if resources.memory:
        memory["limit"] = resources.memory
    if resources.memory_swap:
        memory["swap"] = resources.memory_swap
    if resources.memory_reservation:
        memory["reservation"] = resources.memory_reservation
    if resources.memory_swappiness not in (None, -1):
        memory["swappiness"] = resources.memory_swappiness
    if resources.oom_kill_disable:
        memory["disableOOMKiller"] = True
    return memory


def _cpu_limits(resources: Resources, *, for_update: bool) -> dict[str, Any]:
    """Return the CPU limits. An unlimited quota is omitted for a new container and explicit in an update."""
    quota, period = resources.cpu_quota if for_update else max(0, resources.cpu_quota), resources.cpu_period
    if resources.nano_cpus:
        quota, period = resources.nano_cpus * _CPU_PERIOD // 1_000_000_000, _CPU_PERIOD
    limits = {
        "shares": resources.cpu_shares,
        "quota": quota,
        "period": period,
        "realtimePeriod": resources.cpu_realtime_period,
        "realtimeRuntime": resources.cpu_realtime_runtime,
        "cpus": resources.cpuset_cpus,
        "mems": resources.cpuset_mems,
    }
    return {name: value for name, value in limits.items() if value}


def _pids_limit(resources: Resources, *, for_update: bool) -> dict[str, Any]:
    """Return the pids limit. Unlimited is omitted for a new container and -1 in an update."""
    limit = resources.pids_limit
    if limit is None or (limit <= 0 and not for_update):
        return {}
    return {"limit": limit if limit > 0 else -1}


def _block_io_limits(resources: Resources) -> dict[str, Any]:
    limits = {
        "weight": resources.blkio_weight,
        "weightDevice": [
            {**_device_numbers(device.path), "weight": device.weight} for device in resources.blkio_weight_device
        ],
        "throttleReadBpsDevice": _throttle_entries(resources.blkio_device_read_bps),
        "throttleWriteBpsDevice": _throttle_entries(resources.blkio_device_write_bps),
        "throttleReadIOPSDevice": _throttle_entries(resources.blkio_device_read_iops),
        "throttleWriteIOPSDevice": _throttle_entries(resources.blkio_device_write_iops),
    }
    return {name: value for name, value in limits.items() if value}


def _throttle_entries(devices: Iterable[ThrottleDevice]) -> list[dict[str, int]]:
    return [{**_device_numbers(device.path), "rate": device.rate} for device in devices]


def _device_numbers(path: str) -> dict[str, int]:
    number = os.stat(path).st_rdev
    return {"major": os.major(number), "minor": os.minor(number)}
