"""Defines the doctor's checks for one node, except its network. Each is a function in CHECKS, and its name is the topic.

Checks run in threads and may block. Managers run the cluster-wide checks (manager/api/cluster_checks.py).
"""

from __future__ import annotations

import ctypes
import os
import platform
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from common.fs import inotify
from common.host import kernel_limits, requirements
from common.identity import Identity
from common.identity.certificate import Certificate
from common.protocol.checkup import ERROR, MEMBERSHIP, REPAIRED, WARNING, Finding, expiry_findings
from common.settings import Settings
from worker.api.diagnostics import connectivity
from worker.host import host
from worker.membership.node_certificates import collect_node_certificates
from worker.network.kernel import links
from worker.runtime.cgroups import cgroup_hierarchies

_TIME_ERROR = 5  # adjtimex(2): the clock is not synchronized
_MIN_FREE_DISK_RATIO = 0.1  # same threshold as in packaging/monitoring
_MIN_FREE_INOTIFY_INSTANCES = 5
_PROC = Path("/proc")


class CheckContext(NamedTuple):
    """Describes the node being checked.

    `trouble` is its membership error, and `served` holds its server certificates by flag name. `repair` allows safe fixes.
    """

    settings: Settings
    identity: Identity
    trouble: str = ""
    served: Mapping[str, Certificate] = {}
    repair: bool = False


Check = Callable[[CheckContext], Iterable[Finding]]


def membership(ward: CheckContext) -> Iterator[Finding]:
    if ward.trouble:
        yield Finding(level=ERROR, topic=MEMBERSHIP, text=ward.trouble)  # the message includes the remedy


def disk(ward: CheckContext) -> Iterator[Finding]:
    devices = {folder.stat().st_dev: folder for folder in (ward.settings.state, ward.settings.root)}
    for folder in devices.values():
        yield from check_free_space(folder, os.statvfs(folder))


def check_free_space(folder: Path, found: os.statvfs_result) -> Iterator[Finding]:
    step = "`shoal system df` shows what takes the space, `shoal system prune` removes what nothing uses"
    kinds = (("space", found.f_bavail, found.f_blocks), ("inodes", found.f_favail, found.f_files))
    for what, free, whole in kinds:  # some file systems report no inodes
        if free < whole * _MIN_FREE_DISK_RATIO:
            level = ERROR if free < whole * _MIN_FREE_DISK_RATIO / 10 else WARNING
            text = f"only {free / whole:.1%} of the {what} on the disk of {folder} is free: pulls and containers' writes will fail"
            yield Finding(level=level, topic="disk", text=text, next=step)


def clock(_: CheckContext) -> Iterator[Finding]:
    libc = ctypes.CDLL(None, use_errno=True)
    state = libc.adjtimex(ctypes.create_string_buffer(512))  # a zeroed struct timex makes this read-only
    if state < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    yield from check_clock_state(state)


def check_clock_state(state: int) -> Iterator[Finding]:
    if state == _TIME_ERROR:
        text = "no time server sets the clock of this machine: certificates and logs need the right time"
        yield Finding(level=WARNING, topic="clock", text=text, next="`timedatectl set-ntp true`, or install chrony")


def certificates(ward: CheckContext) -> Iterator[Finding]:
    now = time.time()
    if own := collect_node_certificates(ward.identity, None).get("node"):
        step = "it should have been renewed by itself: `journalctl -u shoald` on this node says why it was not"
        yield from expiry_findings("this node", own, now, step)
    for flag, certificate in ward.served.items():
        yield from expiry_findings(f"--{flag}", certificate, now, "replace that file and restart shoald")


def programs(ward: CheckContext) -> Iterator[Finding]:
    for need in requirements.missing_requirements(ward.settings):
        text = f"this machine lacks {need.name}: {need.purpose}"
        level = ERROR if need.vital else WARNING
        yield Finding(level=level, topic="programs", text=text, next="`shoald setup --yes` installs it")


def cgroups(_: CheckContext) -> Iterator[Finding]:
    yield from check_cgroup_limits(host.supported_limits(cgroup_hierarchies()))


def check_cgroup_limits(kept: Mapping[str, bool]) -> Iterator[Finding]:
    if lacking := [what for fact, what in host.LIMIT_DESCRIPTIONS.items() if not kept[fact]]:
        text = f"the kernel's control groups lack {', '.join(lacking)}: containers may take more than they are allowed"
        step = "start the kernel with `cgroup_enable=memory swapaccount=1`"
        yield Finding(level=WARNING, topic="cgroups", text=text, next=step)


def kernel(_: CheckContext) -> Iterator[Finding]:
    folder = Path("/lib/modules")
    loaded = _PROC / "modules"
    if loaded.exists() and loaded.read_text() and folder.is_dir():  # some kernels have everything built in
        yield from check_kernel_modules(platform.release(), os.listdir(folder))


def check_kernel_modules(release: str, installed: Iterable[str]) -> Iterator[Finding]:
    """Warn if an upgrade has removed the running kernel's modules."""
    if (others := [*installed]) and release not in others:
        text = (
            f"the modules of the running kernel {release} are gone, so new kinds of networks and file systems may fail"
        )
        yield Finding(level=WARNING, topic="kernel", text=text, next="restart the machine: it has another kernel")


def processes(_: CheckContext) -> Iterator[Finding]:
    running = int((_PROC / "loadavg").read_text().split()[3].partition("/")[2])
    allowed = (int((_PROC / "sys/kernel" / name).read_text()) for name in ("pid_max", "threads-max"))
    yield from check_thread_count(running, min(allowed))


def check_thread_count(running: int, allowed: int) -> Iterator[Finding]:
    if running > 0.9 * allowed:
        text = f"{running} of at most {allowed} threads run on this machine: new processes will fail"
        step = "`shoal stats` shows the containers' processes (PIDS); `--pids-limit` bounds them"
        yield Finding(level=ERROR, topic="processes", text=text, next=step)


def forwarding(ward: CheckContext) -> Iterator[Finding]:
    """Check the forwarding sysctls. The daemon sets them at startup, but reloading all sysctls can revert them."""
    wrong = [name for name, wanted in links.FORWARDING_SYSCTLS.items() if _sysctl_differs(_PROC / "sys" / name, wanted)]
    if wrong and ward.repair:
        links.enable_forwarding(ipv6=False)
    yield from changed_sysctl_findings(wrong, repaired=ward.repair)


def _sysctl_differs(path: Path, wanted: str) -> bool:
    return path.exists() and path.read_text().strip() != wanted


def changed_sysctl_findings(names: Iterable[str], *, repaired: bool) -> Iterator[Finding]:
    for name in names:
        setting, wanted = name.replace("/", "."), links.FORWARDING_SYSCTLS[name]
        text = f"the kernel's setting {setting} is not {wanted} any more, as containers' networks need it"
        step = "" if repaired else f"`shoal doctor --repair`; to keep it, {setting}={wanted} in a file in /etc/sysctl.d"
        yield Finding(level=REPAIRED if repaired else ERROR, topic="forwarding", text=text, next=step)


def managers(ward: CheckContext) -> Iterator[Finding]:
    own = ward.identity
    yield from connectivity.check_managers(address for address in own.managers if address != own.advertise)


def registry(ward: CheckContext) -> Iterator[Finding]:
    yield from connectivity.check_registries(ward.settings)


def connections(_: CheckContext) -> Iterator[Finding]:
    folder = _PROC / "sys/net/netfilter"
    if (folder / "nf_conntrack_count").exists():
        open_, most = (int((folder / f"nf_conntrack_{name}").read_text()) for name in ("count", "max"))
        yield from check_conntrack_usage(open_, most)


def check_conntrack_usage(open_: int, most: int) -> Iterator[Finding]:
    if most and open_ > 0.9 * most:
        text = f"the kernel follows {open_} connections, and {most} is its limit: new ones will fail"
        step = f"`sysctl net.netfilter.nf_conntrack_max={2 * most}`"
        yield Finding(level=ERROR, topic="connections", text=text, next=step)


def watchers(_: CheckContext) -> Iterator[Finding]:
    """Check for free inotify instances by opening a few, because the kernel does not report their usage."""
    with ExitStack() as stack:
        try:
            for _number in range(_MIN_FREE_INOTIFY_INSTANCES):
                stack.callback(os.close, inotify.open_instance())
        except OSError:
            text = (
                "root's programs, those in containers included, "
                f"watch files by nearly all of the {kernel_limits.INOTIFY_INSTANCES.current_value} "
                "inotify instances that the kernel gives them: the next ones will fail, and so will shoald when it starts again"
            )
            yield Finding(level=ERROR, topic="watchers", text=text, next=kernel_limits.INOTIFY_INSTANCES.remedy())


def neighbours(_: CheckContext) -> Iterator[Finding]:
    for (version, limit), name in zip(kernel_limits.NEIGHBOR_LIMITS.items(), ("arp_cache", "ndisc_cache"), strict=True):
        statistics = _PROC / "net/stat" / name
        if statistics.exists() and limit.path.exists():  # absent outside the host's network namespace
            yield from check_neighbor_overflow(version, limit, statistics.read_text())


def check_neighbor_overflow(version: str, limit: kernel_limits.KernelLimit, statistics: str) -> Iterator[Finding]:
    """Report a full neighbor table. `statistics` has one hexadecimal line per CPU.

    Some entries do not count toward the limit, so only a recorded overflow proves that the table is full.
    """
    names, *lines = (line.split() for line in statistics.splitlines())
    entries, overflows = ([int(line[names.index(name)], 16) for line in lines] for name in ("entries", "table_fulls"))
    if sum(overflows) and entries[0] > 0.9 * limit.current_value:
        text = (
            f"the kernel's table of {version} neighbours, one for all containers, is full with {entries[0]} entries: "
            "containers do not always reach one another"
        )
        yield Finding(level=ERROR, topic="neighbours", text=text, next=limit.remedy())


def memory(_: CheckContext) -> Iterator[Finding]:
    lines = (line.split() for line in (_PROC / "meminfo").read_text().splitlines())
    found = {name.rstrip(":"): int(kilobytes) for name, kilobytes, *_ in lines}
    yield from check_available_memory(found["MemAvailable"], found["MemTotal"])


def check_available_memory(free: int, whole: int) -> Iterator[Finding]:
    if free < whole * 0.05:
        text = f"only {free / whole:.1%} of this machine's memory is available: the kernel may soon kill processes"
        step = "`shoal stats` shows what containers take; `--memory` bounds them"
        yield Finding(level=WARNING, topic="memory", text=text, next=step)


CHECKS: tuple[Check, ...] = (
    *(membership, disk, clock, certificates, programs, cgroups, kernel, processes, memory),
    *(forwarding, connections, watchers, neighbours, managers, registry),
)
