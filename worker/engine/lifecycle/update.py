"""Implements `docker update`, which changes the limits and restart policy of a running or stopped container."""

from __future__ import annotations

import os
from typing import Any

import msgspec
from msgspec import field

from common.errors import Conflict, InvalidArgument, Unsupported
from common.model.container import Resources, RestartPolicy, ThrottleDevice, WeightDevice
from worker.engine.bundle.limits import oci_resources
from worker.engine.container.container import Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.spec.resources import validate_resource_limits
from worker.engine.spec.validate import check_restart_policy

UNLIMITED_RATE = 2**64 - 1  # the kernel's value for no limit
_DEFAULT_BLKIO_WEIGHT = 100  # the kernel's default
_THROTTLE_FIELDS = (
    "blkio_device_read_bps",
    "blkio_device_write_bps",
    "blkio_device_read_iops",
    "blkio_device_write_iops",
)
PER_DEVICE_FIELDS = ("blkio_weight_device", *_THROTTLE_FIELDS)
_UPDATABLE_FIELDS = {
    *PER_DEVICE_FIELDS, "blkio_weight", "cpu_shares", "cpu_period", "cpu_quota", "cpu_realtime_period", "cpu_realtime_runtime",
    "cpuset_cpus",
    "cpuset_mems", "memory", "memory_reservation", "memory_swap", "nano_cpus", "pids_limit", "ulimits",
}  # fmt: skip


class ContainerUpdateRequest(Resources, frozen=True, kw_only=True):
    """Holds the body of POST /containers/{id}/update. Fields that are 0, empty or null stay unchanged.

    The exceptions are a pids limit of 0, which means unlimited, and an empty per-device list, which clears those limits.
    """

    blkio_weight_device: list[WeightDevice] | None = None  # type: ignore[assignment]
    blkio_device_read_bps: list[ThrottleDevice] | None = None  # type: ignore[assignment]
    blkio_device_write_bps: list[ThrottleDevice] | None = None  # type: ignore[assignment]
    blkio_device_read_iops: list[ThrottleDevice] | None = field(default=None, name="BlkioDeviceReadIOps")  # type: ignore[assignment]
    blkio_device_write_iops: list[ThrottleDevice] | None = field(default=None, name="BlkioDeviceWriteIOps")  # type: ignore[assignment]
    restart_policy: RestartPolicy | None = None


async def update_container(deps: ContainerDeps, container: Container, request: ContainerUpdateRequest) -> list[str]:
    """Apply an update and return warnings. Raises InvalidArgument, Unsupported, Conflict."""
    if container.removing:
        raise Conflict(
            f"container {container.name} is being removed and cannot be updated", ("container", container.id)
        )
    changes = _changed_limits(container.host_config, request)
    async with container.lock:
        host = msgspec.structs.replace(container.host_config, **_check_conflicts(container.host_config, changes))
        completed, warnings = validate_resource_limits(host)
        if request.restart_policy is not None and request.restart_policy.name:
            completed = msgspec.structs.replace(
                completed, restart_policy=_validate_policy(container, request.restart_policy)
            )
        if container.running and changes:
            await deps.runtime.update(
                container.id, oci_resources(_with_device_resets(container.host_config, completed), for_update=True)
            )
            if "ulimits" in changes:
                warnings.append("Ulimit changes take effect the next time the container starts")
        container.set_record(host=completed)
    deps.publish_event(container, "update")
    return warnings


def _changed_limits(host: Resources, request: ContainerUpdateRequest) -> dict[str, Any]:
    """Return the limits to change. Unchanged values are skipped, because clients may send the whole configuration back."""
    changes: dict[str, Any] = {}
    for limit in msgspec.structs.fields(Resources):
        value = getattr(request, limit.name)
        if limit.name == "pids_limit" and value is not None:
            changes["pids_limit"] = max(0, value)
            continue
        if limit.name in PER_DEVICE_FIELDS and value == []:
            changes[limit.name] = []
            continue
        if limit.name == "memory_swappiness" and value == -1:
            continue
        if value in (None, 0, "", []) or value == getattr(host, limit.name):
            continue
        if limit.name not in _UPDATABLE_FIELDS:
            raise Unsupported(f"{limit.encode_name} cannot be updated: create a new container")
        changes[limit.name] = value
    return changes


def _with_device_resets(old: Resources, new: Resources) -> Resources:
    """Return `new` plus explicit resets for devices whose limit was removed, since a cgroup would keep the old value."""
    changes: dict[str, Any] = {}
    for name in PER_DEVICE_FIELDS:
        limited = {device.path for device in getattr(new, name)}
        removed = [
            device.path for device in getattr(old, name) if device.path not in limited and os.path.exists(device.path)
        ]
        resets = [
            ThrottleDevice(path=path, rate=UNLIMITED_RATE)
            if name in _THROTTLE_FIELDS
            else WeightDevice(path=path, weight=_DEFAULT_BLKIO_WEIGHT)
            for path in removed
        ]
        changes[name] = [*getattr(new, name), *resets]
    return msgspec.structs.replace(new, **changes)


def _check_conflicts(host: Resources, changes: dict[str, Any]) -> dict[str, Any]:
    """Return `changes`. Raises InvalidArgument if they conflict with the existing limits."""
    if ("cpu_period" in changes or "cpu_quota" in changes) and host.nano_cpus:
        raise InvalidArgument("Conflicting options: CPU Quota cannot be updated as NanoCPUs has already been set")
    if "nano_cpus" in changes and (host.cpu_quota or host.cpu_period):
        raise InvalidArgument("Conflicting options: Nano CPUs cannot be updated as CPU Quota has already been set")
    memory = changes.get("memory", 0)
    if memory and "memory_swap" not in changes and 0 < host.memory_swap < memory:
        raise InvalidArgument(
            "Memory limit should be smaller than already set memoryswap limit, update the memoryswap at the same time"
        )
    return changes


def _validate_policy(container: Container, policy: RestartPolicy) -> RestartPolicy:
    if container.host_config.auto_remove and policy.name != "no":
        raise Conflict("Restart policy cannot be updated because AutoRemove is enabled for the container")
    check_restart_policy(policy, auto_remove=False)
    return policy
