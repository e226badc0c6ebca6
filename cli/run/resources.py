"""Declares the resource limit options: memory, CPU, processes and block devices."""

from __future__ import annotations

from cli.flags.field import field_flag, field_list, field_option, option_group
from cli.flags.types import BYTES, NANO_CPUS, ValueType
from common.notation.devices import parse_iops, parse_rate, parse_ulimit, parse_weight
from common.notation.policies import parse_restart

TYPE_CHECKING = False
if TYPE_CHECKING:
    from cli.flags.grammar import Decorator

_DEVICE_RATE = ValueType("path:bytes", parse_rate)
_DEVICE_IOPS = ValueType("path:count", parse_iops)


def updatable_options(base: str) -> list[Decorator]:
    """Declare the options that `update` also accepts, with their fields under `base`."""
    return [
        field_option(
            f"{base}BlkioWeight", "--blkio-weight", type=int, help="Block I/O weight, 10 to 1000, or 0 to disable"
        ),
        field_option(f"{base}CpuPeriod", "--cpu-period", type=int, help="CPU CFS period in microseconds"),
        field_option(f"{base}CpuQuota", "--cpu-quota", type=int, help="CPU CFS quota in microseconds"),
        field_option(
            f"{base}CpuRealtimePeriod", "--cpu-rt-period", type=int, help="CPU real-time period in microseconds"
        ),
        field_option(
            f"{base}CpuRealtimeRuntime", "--cpu-rt-runtime", type=int, help="CPU real-time runtime in microseconds"
        ),
        field_option(f"{base}CpuShares", "-c", "--cpu-shares", type=int, help="CPU shares (relative weight)"),
        field_option(f"{base}NanoCpus", "--cpus", type=NANO_CPUS, help="Number of CPUs (e.g. 1.5)"),
        field_option(f"{base}CpusetCpus", "--cpuset-cpus", help="CPUs in which to allow execution (0-3, 0,1)"),
        field_option(f"{base}CpusetMems", "--cpuset-mems", help="Memory nodes in which to allow execution (0-3, 0,1)"),
        field_option(f"{base}Memory", "-m", "--memory", type=BYTES, help="Memory limit (e.g. 512m)"),
        field_option(f"{base}MemoryReservation", "--memory-reservation", type=BYTES, help="Soft memory limit"),
        field_option(
            f"{base}MemorySwap", "--memory-swap", type=BYTES, help="Memory plus swap limit (-1 for unlimited swap)"
        ),
        field_option(
            f"{base}PidsLimit", "--pids-limit", type=int, help="Maximum number of processes (-1 for unlimited)"
        ),
        field_option(
            f"{base}RestartPolicy",
            "--restart",
            type=ValueType("policy", parse_restart),
            help="Restart policy: no, on-failure[:COUNT], always or unless-stopped",
        ),
    ]


options = option_group(
    *updatable_options("HostConfig."),
    field_list(
        "HostConfig.BlkioWeightDevice",
        "--blkio-weight-device",
        type=ValueType("path:weight", parse_weight),
        help="Block I/O weight for a device",
    ),
    field_list(
        "HostConfig.BlkioDeviceReadBps",
        "--device-read-bps",
        type=_DEVICE_RATE,
        help="Limit the read rate from a device (bytes per second)",
    ),
    field_list(
        "HostConfig.BlkioDeviceReadIOps",
        "--device-read-iops",
        type=_DEVICE_IOPS,
        help="Limit the read rate from a device (I/O per second)",
    ),
    field_list(
        "HostConfig.BlkioDeviceWriteBps",
        "--device-write-bps",
        type=_DEVICE_RATE,
        help="Limit the write rate to a device (bytes per second)",
    ),
    field_list(
        "HostConfig.BlkioDeviceWriteIOps",
        "--device-write-iops",
        type=_DEVICE_IOPS,
        help="Limit the write rate to a device (I/O per second)",
    ),
    field_option("HostConfig.MemorySwappiness", "--memory-swappiness", type=int, help="Swappiness, 0 to 100"),
    field_flag("HostConfig.OomKillDisable", "--oom-kill-disable", help="Disable the OOM killer"),
    field_option(
        "HostConfig.OomScoreAdj",
        "--oom-score-adj",
        type=int,
        help="Adjust the container's OOM score (-1000 to 1000)",
    ),
    field_list(
        "HostConfig.Ulimits",
        "--ulimit",
        type=ValueType("name=soft:hard", parse_ulimit),
        help="Set a ulimit",
    ),
)
