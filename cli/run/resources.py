"""Declares the resource limit options: memory, CPU, processes and block devices."""

from __future__ import annotations

from cli.flags.field import Decorator, option_group, request_field_flag, request_field_list_option, request_field_option
from cli.flags.types import BYTES, NANO_CPUS, OptionValueType
from common.notation.devices import parse_blkio_weight_device, parse_device_byte_rate, parse_device_iops, parse_ulimit
from common.notation.policies import parse_restart_policy

_DEVICE_RATE = OptionValueType("path:bytes", parse_device_byte_rate)
_DEVICE_IOPS = OptionValueType("path:count", parse_device_iops)


def updatable_resource_options(base: str) -> list[Decorator]:
    """Declare the options that `update` also accepts, with their fields under `base`."""
    return [
        request_field_option(
            f"{base}BlkioWeight", "--blkio-weight", type=int, help="Block I/O weight, 10 to 1000, or 0 to disable"
        ),
        request_field_option(f"{base}CpuPeriod", "--cpu-period", type=int, help="CPU CFS period in microseconds"),
        request_field_option(f"{base}CpuQuota", "--cpu-quota", type=int, help="CPU CFS quota in microseconds"),
        request_field_option(
            f"{base}CpuRealtimePeriod", "--cpu-rt-period", type=int, help="CPU real-time period in microseconds"
        ),
        request_field_option(
            f"{base}CpuRealtimeRuntime", "--cpu-rt-runtime", type=int, help="CPU real-time runtime in microseconds"
        ),
        request_field_option(f"{base}CpuShares", "-c", "--cpu-shares", type=int, help="CPU shares (relative weight)"),
        request_field_option(f"{base}NanoCpus", "--cpus", type=NANO_CPUS, help="Number of CPUs (e.g. 1.5)"),
        request_field_option(f"{base}CpusetCpus", "--cpuset-cpus", help="CPUs in which to allow execution (0-3, 0,1)"),
        request_field_option(
            f"{base}CpusetMems", "--cpuset-mems", help="Memory nodes in which to allow execution (0-3, 0,1)"
        ),
        request_field_option(f"{base}Memory", "-m", "--memory", type=BYTES, help="Memory limit (e.g. 512m)"),
        request_field_option(f"{base}MemoryReservation", "--memory-reservation", type=BYTES, help="Soft memory limit"),
        request_field_option(
            f"{base}MemorySwap", "--memory-swap", type=BYTES, help="Memory plus swap limit (-1 for unlimited swap)"
        ),
        request_field_option(
            f"{base}PidsLimit", "--pids-limit", type=int, help="Maximum number of processes (-1 for unlimited)"
        ),
        request_field_option(
            f"{base}RestartPolicy",
            "--restart",
            type=OptionValueType("policy", parse_restart_policy),
            help="Restart policy: no, on-failure[:COUNT], always or unless-stopped",
        ),
    ]


options = option_group(
    *updatable_resource_options("HostConfig."),
    request_field_list_option(
        "HostConfig.BlkioWeightDevice",
        "--blkio-weight-device",
        type=OptionValueType("path:weight", parse_blkio_weight_device),
        help="Block I/O weight for a device",
    ),
    request_field_list_option(
        "HostConfig.BlkioDeviceReadBps",
        "--device-read-bps",
        type=_DEVICE_RATE,
        help="Limit the read rate from a device (bytes per second)",
    ),
    request_field_list_option(
        "HostConfig.BlkioDeviceReadIOps",
        "--device-read-iops",
        type=_DEVICE_IOPS,
        help="Limit the read rate from a device (I/O per second)",
    ),
    request_field_list_option(
        "HostConfig.BlkioDeviceWriteBps",
        "--device-write-bps",
        type=_DEVICE_RATE,
        help="Limit the write rate to a device (bytes per second)",
    ),
    request_field_list_option(
        "HostConfig.BlkioDeviceWriteIOps",
        "--device-write-iops",
        type=_DEVICE_IOPS,
        help="Limit the write rate to a device (I/O per second)",
    ),
    request_field_option("HostConfig.MemorySwappiness", "--memory-swappiness", type=int, help="Swappiness, 0 to 100"),
    request_field_flag("HostConfig.OomKillDisable", "--oom-kill-disable", help="Disable the OOM killer"),
    request_field_option(
        "HostConfig.OomScoreAdj",
        "--oom-score-adj",
        type=int,
        help="Adjust the container's OOM score (-1000 to 1000)",
    ),
    request_field_list_option(
        "HostConfig.Ulimits",
        "--ulimit",
        type=OptionValueType("name=soft:hard", parse_ulimit),
        help="Set a ulimit",
    ),
)
