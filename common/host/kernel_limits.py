"""Lists machine-wide kernel limits whose defaults are too low for many containers.

`shoald setup` raises them (shoal/install). The daemon never changes them. It names the sysctl when a limit is reached, and the
doctor warns in advance (worker/api/diagnostics).
"""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

SYSCTL_DIR = Path("/proc/sys")


class KernelLimit(NamedTuple):
    """Holds a sysctl name and the minimum value that Shoal recommends."""

    name: str
    minimum: int

    @property
    def path(self) -> Path:
        return SYSCTL_DIR / self.name.replace(".", "/")

    @property
    def current_value(self) -> int:
        return int(self.path.read_text())

    def is_low(self) -> bool:
        """Return whether the value is below the minimum. Return False if the kernel or an enclosing container does not expose it."""
        return self.path.exists() and self.current_value < self.minimum

    def remedy(self) -> str:
        if self.is_low():
            return f"run `shoald setup --yes` to raise {self.name}, or `sysctl {self.name}={self.minimum}` on hosts without systemd"
        return (
            f"run `sysctl {self.name}={2 * self.current_value}`; to persist it, add "
            f"{self.name}={2 * self.current_value} to a file in /etc/sysctl.d"
        )


# Each process that watches files uses an instance. By default, root gets 128, shared between the host and all containers.
INOTIFY_INSTANCES = KernelLimit("fs.inotify.max_user_instances", 8192)
# All network namespaces share one table, so 32 containers that all communicate fill the default 1,024 entries.
NEIGHBOR_LIMITS = {
    "IPv4": KernelLimit("net.ipv4.neigh.default.gc_thresh3", 65536),
    "IPv6": KernelLimit("net.ipv6.neigh.default.gc_thresh3", 65536),
}
# Above this threshold, the kernel evicts entries that have been unused for five seconds.
_NEIGHBOR_SOFT_LIMITS = (
    KernelLimit("net.ipv4.neigh.default.gc_thresh2", 32768),
    KernelLimit("net.ipv6.neigh.default.gc_thresh2", 32768),
)
# A server with 1 GiB gets about 8,000 entries, which 4,000 WebSockets fill. The minimum is the kernel's default above 4 GiB, so it lowers
# nothing if the server gets more memory. The hash table must grow too, because the kernel drops a flow whose bucket is too long.
CONNTRACK_LIMITS = (
    KernelLimit("net.netfilter.nf_conntrack_buckets", 262144),
    KernelLimit("net.netfilter.nf_conntrack_max", 262144),
)
CONNTRACK_MODULE = "nf_conntrack"  # its sysctls exist only once it is loaded
KERNEL_LIMITS = (INOTIFY_INSTANCES, *NEIGHBOR_LIMITS.values(), *_NEIGHBOR_SOFT_LIMITS, *CONNTRACK_LIMITS)
