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
        field_option(f"{base}BlkioWeight", "--blkio-weight", type=int, help="Block I/O weight, 10 to 1000; 0 for none"),
        field_option(f"{base}CpuPeriod", "--cpu-period", type=int, help="Period of the CPU quota, in microseconds"),
        field_option(f"{base}CpuQuota", "--cpu-quota", type=int, help="CPU time within a period, in microseconds"),
        field_option(
            f"{base}CpuRealtimePeriod", "--cpu-rt-period", type=int, help="Period of real-time CPU, in microseconds"
        ),
        field_option(f"{base}CpuRealtimeRuntime", "--cpu-rt-runtime", type=int, help="Real-time CPU, in microseconds"),
        field_option(
            f"{base}CpuShares", "-c", "--cpu-shares", type=int, help="CPU weight relative to other containers"
        ),
        field_option(f"{base}NanoCpus", "--cpus", type=NANO_CPUS, help="Number of CPUs, as 1.5"),
        field_option(f"{base}CpusetCpus", "--cpuset-cpus", help="CPUs that the container may use, as 0-3 or 0,1"),
        field_option(
            f"{base}CpusetMems", "--cpuset-mems", help="Memory nodes that the container may use, as 0-3 or 0,1"
        ),
        field_option(f"{base}Memory", "-m", "--memory", type=BYTES, help="Memory limit, as 512m"),
        field_option(f"{base}MemoryReservation", "--memory-reservation", type=BYTES, help="Soft memory limit"),
        field_option(
            f"{base}MemorySwap", "--memory-swap", type=BYTES, help="Limit of memory plus swap; -1 for no limit"
        ),
        field_option(
            f"{base}PidsLimit", "--pids-limit", type=int, help="Limit on the number of processes; -1 for none"
        ),
        field_option(
            f"{base}RestartPolicy",
            "--restart",
            type=ValueType("policy", parse_restart),
            help="When to restart the container: no, on-failure[:COUNT], always, unless-stopped",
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
        "HostConfig.BlkioDeviceReadBps", "--device-read-bps", type=_DEVICE_RATE, help="Limit of bytes read per second"
    ),
    field_list(
        "HostConfig.BlkioDeviceReadIOps", "--device-read-iops", type=_DEVICE_IOPS, help="Limit of reads per second"
    ),
    field_list(
        "HostConfig.BlkioDeviceWriteBps",
        "--device-write-bps",
        type=_DEVICE_RATE,
        help="Limit of bytes written per second",
    ),
    field_list(
        "HostConfig.BlkioDeviceWriteIOps", "--device-write-iops", type=_DEVICE_IOPS, help="Limit of writes per second"
    ),
    field_option("HostConfig.MemorySwappiness", "--memory-swappiness", type=int, help="Swappiness, 0 to 100"),
    field_flag(
        "HostConfig.OomKillDisable", "--oom-kill-disable", help="Do not kill the container when memory runs out"
    ),
    field_option(
        "HostConfig.OomScoreAdj",
        "--oom-score-adj",
        type=int,
        help="Kernel's preference for killing the container when memory runs out, -1000 to 1000",
    ),
    field_list(
        "HostConfig.Ulimits",
        "--ulimit",
        type=ValueType("name=soft:hard", parse_ulimit),
        help="Limit of the container's processes (ulimit)",
    ),
)
