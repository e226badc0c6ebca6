"""Limits of the kernel that hold for the whole machine, and are too small for many containers where nobody has raised them.

`shoald setup` does so (shoal/install). The daemon itself changes nothing that is not its own: it names the setting where a limit is
reached, and the doctor does so before (worker/checkup).
"""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

SYSCTL_DIR = Path("/proc/sys")


class KernelLimit(NamedTuple):
    """`name` as sysctl(8) has it; `least`: what Shoal wants of the machine."""

    name: str
    least: int

    @property
    def path(self) -> Path:
        return SYSCTL_DIR / self.name.replace(".", "/")

    @property
    def current_value(self) -> int:
        return int(self.path.read_text())

    def is_low(self) -> bool:
        """Not where this kernel, or a container around the daemon, does not have it."""
        return self.path.exists() and self.current_value < self.least

    def remedy(self) -> str:
        if self.is_low():
            return f"`shoald setup --yes` raises {self.name}; without systemd `sysctl {self.name}={self.least}` does"
        return f"`sysctl {self.name}={2 * self.current_value}`; to keep it, {self.name}={2 * self.current_value} in a file in /etc/sysctl.d"


# Each program that watches files takes an instance: all of root's together, those in containers included, may have 128.
INOTIFY_INSTANCES = KernelLimit("fs.inotify.max_user_instances", 8192)
# One table for all network namespaces together: 32 containers that all talk to one another fill the usual 1,024 entries.
NEIGHBOR_LIMITS = {
    "IPv4": KernelLimit("net.ipv4.neigh.default.gc_thresh3", 65536),
    "IPv6": KernelLimit("net.ipv6.neigh.default.gc_thresh3", 65536),
}
# From here on the kernel drops what was not used for five seconds.
_NEIGHBOR_SOFT_LIMITS = (
    KernelLimit("net.ipv4.neigh.default.gc_thresh2", 32768),
    KernelLimit("net.ipv6.neigh.default.gc_thresh2", 32768),
)
KERNEL_LIMITS = (INOTIFY_INSTANCES, *NEIGHBOR_LIMITS.values(), *_NEIGHBOR_SOFT_LIMITS)
