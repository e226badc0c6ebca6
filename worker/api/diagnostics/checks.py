"""Defines the doctor's node checks, excluding network diagnostics. Each function in CHECKS is named after its topic.

Checks run in threads and may block. Managers run the cluster-wide checks (manager/findings/).
"""

from __future__ import annotations

import ctypes
import os
import platform
import sysconfig
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from common.development import OLD_BUILDS_COMMAND
from common.fs import inotify
from common.host import kernel_limits, requirements
from common.identity import NodeIdentity
from common.identity.certificate import Certificate
from common.protocol.checkup import (
    ERROR,
    LOW_DISK_PREFIX,
    MEMBERSHIP,
    PROGRAMS,
    REPAIRED,
    WARNING,
    DoctorFinding,
    certificate_expiry_findings,
)
from common.settings import DaemonSettings
from worker.api.diagnostics import connectivity
from worker.host import host, interpreter
from worker.host.replaced_code import list_replaced_code
from worker.membership.node_certificates import collect_node_certificates, load_server_certificate
from worker.network.doctor.open_forwarding import find_open_forwarding
from worker.network.kernel import links
from worker.proxy.layout import LOCAL_CA_FILE
from worker.runtime.cgroups import cgroup_hierarchies
from worker.volumes.pool.layout import VolumePoolLayout
from worker.volumes.pool.space import measure_filesystem, measure_pool_space, measure_root_filesystem

_TIME_ERROR = 5  # adjtimex(2): the clock is not synchronized
_MIN_FREE_DISK_RATIO = 0.1  # same threshold as in packaging/monitoring
_MIN_FREE_INOTIFY_INSTANCES = 5
_PROC = Path("/proc")


class NodeCheckContext(NamedTuple):
    """Describes the node being checked. `server_certificates` is keyed by flag name. `repair` allows safe fixes."""

    settings: DaemonSettings
    identity: NodeIdentity
    membership_error: str = ""
    server_certificates: Mapping[str, Certificate] = {}
    repair: bool = False
    proxy_pid: int = 0  # of the active HAProxy process, if there is one


Check = Callable[[NodeCheckContext], Iterable[DoctorFinding]]


def check_membership(context: NodeCheckContext) -> Iterator[DoctorFinding]:
    if context.membership_error:
        # the message includes the remedy
        yield DoctorFinding(level=ERROR, topic=MEMBERSHIP, text=context.membership_error)


def check_disk(context: NodeCheckContext) -> Iterator[DoctorFinding]:
    root, state = context.settings.root, context.settings.state
    yield from check_free_space(root, measure_root_filesystem(root), is_development=context.settings.dev)
    if state.stat().st_dev != root.stat().st_dev:
        yield from check_free_space(state, os.statvfs(state), prefix="the runtime directory ")
    yield from check_volume_pool(VolumePoolLayout(context.settings.root))


def check_volume_pool(pool: VolumePoolLayout) -> Iterator[DoctorFinding]:
    if not pool.mount_point.is_mount():
        if pool.has_pool():
            text = f"the volume pool is no longer mounted at {pool.mount_point}"
            yield DoctorFinding(level=ERROR, topic="disk", text=text, next="run `systemctl restart shoald`")
        return

    yield from check_free_space(pool.mount_point, measure_filesystem(pool.mount_point))
    space = measure_pool_space(pool)
    if pool.image.exists() and space.steps_to_grow() and space.pool_free < space.headroom // 2:
        text = "the volume pool has not grown, although its disk has free space"
        yield DoctorFinding(level=WARNING, topic="disk", text=text, next="see `journalctl -u shoald` for the cause")


def check_free_space(
    directory: Path, stats: os.statvfs_result, *, is_development: bool = False, prefix: str = LOW_DISK_PREFIX
) -> Iterator[DoctorFinding]:
    command = OLD_BUILDS_COMMAND if is_development else "shoal system prune"
    step = f"check usage with `shoal system df`, and remove unused data with `{command}`"
    kinds = (("space", stats.f_bavail, stats.f_blocks), ("inodes", stats.f_favail, stats.f_files))
    for resource, free, total in kinds:  # some file systems report no inodes
        if free < total * _MIN_FREE_DISK_RATIO:
            level = ERROR if free < total * _MIN_FREE_DISK_RATIO / 10 else WARNING
            text = (
                f"{prefix}{directory} has only {free / total:.1%} free {resource}: image pulls and "
                "container writes fail when it is full"
            )
            yield DoctorFinding(level=level, topic="disk", text=text, next=step)


def check_clock(_: NodeCheckContext) -> Iterator[DoctorFinding]:
    libc = ctypes.CDLL(None, use_errno=True)
    state = libc.adjtimex(ctypes.create_string_buffer(512))  # a zeroed struct timex makes this read-only
    if state < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    yield from check_clock_state(state)


def check_clock_state(state: int) -> Iterator[DoctorFinding]:
    if state == _TIME_ERROR:
        text = "the system clock is not synchronized: certificates and logs depend on accurate time"
        yield DoctorFinding(
            level=WARNING, topic="clock", text=text, next="run `timedatectl set-ntp true`, or install chrony"
        )


def check_certificates(context: NodeCheckContext) -> Iterator[DoctorFinding]:
    now = time.time()
    if node_cert := collect_node_certificates(context.identity, None).get("node"):
        step = "automatic renewal failed: check `journalctl -u shoald` on this node"
        yield from certificate_expiry_findings("this node", node_cert, now, step)
    local_ca_file = context.settings.root / "web" / LOCAL_CA_FILE
    if local_ca := load_server_certificate(str(local_ca_file)):
        step = f"rename {local_ca_file}, restart shoald, and run `shoal trust` again"
        yield from certificate_expiry_findings("this node's local CA", local_ca, now, step)
    for flag, certificate in context.server_certificates.items():
        yield from certificate_expiry_findings(
            f"--{flag}", certificate, now, "replace the certificate file and restart shoald"
        )


def check_programs(context: NodeCheckContext) -> Iterator[DoctorFinding]:
    for requirement in requirements.missing_requirements(context.settings):
        text = f"{requirement.name} is not installed ({requirement.purpose})"
        level = ERROR if requirement.essential else WARNING
        remedy = "install it with `shoald setup --yes`"
        if requirement.rhel_repository:  # the setup enables no repository
            remedy = requirements.describe_installation([requirement])
        yield DoctorFinding(level=level, topic=PROGRAMS, text=text, next=remedy)


def check_python(_: NodeCheckContext) -> Iterator[DoctorFinding]:
    running = f"Python {sysconfig.get_python_version()}"
    step = "reinstall Shoal with `shoal cluster upgrade`, or as you installed it manually; containers keep running"
    if interpreter.is_interpreter_lost():
        text = f"shoald cannot start again, because its {running} was removed or replaced"
        yield DoctorFinding(level=ERROR, topic="python", text=text, next=f"before any restart or reboot, {step}")
    elif newer := interpreter.find_newer_system_python():
        text = (
            f"shoald runs on {running}, which may get no more security updates: the distribution has moved to {newer}"
        )
        yield DoctorFinding(level=WARNING, topic="python", text=text, next=step)


def check_libraries(context: NodeCheckContext) -> Iterator[DoctorFinding]:
    """Warn if an upgrade has not taken effect. The setup exempts shoald from needrestart, so nothing else restarts it."""
    if interpreter.is_interpreter_lost():  # a restart would fail, as `check_python` reports
        return
    for program, pid in (("shoald", os.getpid()), ("HAProxy", context.proxy_pid)):
        try:
            names = list_replaced_code(pid)
        except (FileNotFoundError, ProcessLookupError):  # it is not running
            continue
        if names:
            text = f"{program} still runs the old version of {', '.join(names)}, which an upgrade has replaced"
            step = "run `systemctl restart shoald`: it also reloads HAProxy, and containers keep running"
            yield DoctorFinding(level=WARNING, topic="libraries", text=text, next=step)


def check_cgroups(_: NodeCheckContext) -> Iterator[DoctorFinding]:
    yield from check_cgroup_limits(host.supported_cgroup_limits(cgroup_hierarchies()))


def check_cgroup_limits(supported: Mapping[str, bool]) -> Iterator[DoctorFinding]:
    if missing := [description for name, description in host.LIMIT_DESCRIPTIONS.items() if not supported[name]]:
        text = f"the kernel's cgroups do not support {', '.join(missing)}: containers can exceed their resource limits"
        step = "add `cgroup_enable=memory swapaccount=1` to the kernel command line"
        yield DoctorFinding(level=WARNING, topic="cgroups", text=text, next=step)


def check_kernel(_: NodeCheckContext) -> Iterator[DoctorFinding]:
    directory = Path("/lib/modules")
    loaded = _PROC / "modules"
    if loaded.exists() and loaded.read_text() and directory.is_dir():  # some kernels have everything built in
        yield from check_kernel_modules(platform.release(), os.listdir(directory))


def check_kernel_modules(release: str, installed: Iterable[str]) -> Iterator[DoctorFinding]:
    """Warn if an upgrade has removed the running kernel's modules."""
    if (others := [*installed]) and release not in others:
        text = f"the modules of the running kernel {release} are missing: network and file system types that are not yet loaded may fail"
        yield DoctorFinding(level=WARNING, topic="kernel", text=text, next="reboot into the installed kernel")


def check_processes(_: NodeCheckContext) -> Iterator[DoctorFinding]:
    running = int((_PROC / "loadavg").read_text().split()[3].partition("/")[2])
    allowed = (int((_PROC / "sys/kernel" / name).read_text()) for name in ("pid_max", "threads-max"))
    yield from check_thread_count(running, min(allowed))


def check_thread_count(running: int, allowed: int) -> Iterator[DoctorFinding]:
    if running > 0.9 * allowed:
        text = f"{running} of {allowed} allowed threads are in use: new processes fail at the limit"
        step = "check the PIDS column of `shoal stats`, and limit containers with `--pids-limit`"
        yield DoctorFinding(level=ERROR, topic="processes", text=text, next=step)


def check_forwarding(context: NodeCheckContext) -> Iterator[DoctorFinding]:
    """Reloading all sysctls can turn forwarding off, until the daemon restores it."""
    if 4 in links.list_forwarded_versions():
        return

    text = "sysctl net.ipv4.ip_forward was changed: container networking requires the value 1"
    if context.repair:
        links.enable_ip_forwarding(ipv6=False)
        yield DoctorFinding(level=REPAIRED, topic="forwarding", text=text)
    else:
        step = "run `shoal doctor --repair`; if a file in /etc/sysctl.d sets net.ipv4.ip_forward, remove that line"
        yield DoctorFinding(level=ERROR, topic="forwarding", text=text, next=step)


def check_routing(context: NodeCheckContext) -> Iterator[DoctorFinding]:
    yield from find_open_forwarding(context.settings)


def check_managers(context: NodeCheckContext) -> Iterator[DoctorFinding]:
    identity = context.identity
    yield from connectivity.check_managers(address for address in identity.managers if address != identity.advertise)


def check_registry(context: NodeCheckContext) -> Iterator[DoctorFinding]:
    yield from connectivity.check_registries(context.settings)


def check_connections(_: NodeCheckContext) -> Iterator[DoctorFinding]:
    directory = _PROC / "sys/net/netfilter"
    if (directory / "nf_conntrack_count").exists():
        count, limit = (int((directory / f"nf_conntrack_{name}").read_text()) for name in ("count", "max"))
        yield from check_conntrack_usage(count, limit)


def check_conntrack_usage(count: int, limit: int) -> Iterator[DoctorFinding]:
    if limit and count > 0.9 * limit:
        text = f"the conntrack table is almost full ({count} of {limit} entries): new connections fail at the limit"
        step = f"run `sysctl net.netfilter.nf_conntrack_max={2 * limit}`"
        yield DoctorFinding(level=ERROR, topic="connections", text=text, next=step)


def check_watchers(_: NodeCheckContext) -> Iterator[DoctorFinding]:
    """Check for free inotify instances by opening a few, because the kernel does not report their usage."""
    with ExitStack() as stack:
        try:
            for _number in range(_MIN_FREE_INOTIFY_INSTANCES):
                stack.callback(os.close, inotify.open_inotify())
        except OSError:
            text = (
                "root processes, including those in containers, use almost all "
                f"{kernel_limits.INOTIFY_INSTANCES.current_value} inotify instances: new file watchers will fail, and so "
                "will a restart of shoald"
            )
            yield DoctorFinding(level=ERROR, topic="watchers", text=text, next=kernel_limits.INOTIFY_INSTANCES.remedy())


def check_neighbours(_: NodeCheckContext) -> Iterator[DoctorFinding]:
    for (version, limit), name in zip(kernel_limits.NEIGHBOR_LIMITS.items(), ("arp_cache", "ndisc_cache"), strict=True):
        statistics = _PROC / "net/stat" / name
        if statistics.exists() and limit.path.exists():  # absent outside the host's network namespace
            yield from check_neighbor_overflow(version, limit, statistics.read_text())


def check_neighbor_overflow(version: str, limit: kernel_limits.KernelLimit, statistics: str) -> Iterator[DoctorFinding]:
    """Report a full neighbor table. `statistics` has one hexadecimal line per CPU.

    Some entries do not count toward the limit, so only a recorded overflow proves that the table is full.
    """
    names, *lines = (line.split() for line in statistics.splitlines())
    entries, overflows = ([int(line[names.index(name)], 16) for line in lines] for name in ("entries", "table_fulls"))
    if sum(overflows) and entries[0] > 0.9 * limit.current_value:
        text = (
            f"the {version} neighbor table, which all containers share, is full ({entries[0]} entries): connections "
            "between containers fail intermittently"
        )
        yield DoctorFinding(level=ERROR, topic="neighbours", text=text, next=limit.remedy())


def check_memory(_: NodeCheckContext) -> Iterator[DoctorFinding]:
    lines = (line.split() for line in (_PROC / "meminfo").read_text().splitlines())
    meminfo = {name.rstrip(":"): int(kilobytes) for name, kilobytes, *_ in lines}
    yield from check_available_memory(meminfo["MemAvailable"], meminfo["MemTotal"])


def check_available_memory(free: int, total: int) -> Iterator[DoctorFinding]:
    if free < total * 0.05:
        text = f"only {free / total:.1%} of memory is available: the kernel may soon kill processes"
        step = "check usage with `shoal stats`, and limit containers with `--memory`"
        yield DoctorFinding(level=WARNING, topic="memory", text=text, next=step)


CHECKS: tuple[Check, ...] = (
    *(
        check_membership,
        check_disk,
        check_clock,
        check_certificates,
        check_programs,
        check_python,
        check_libraries,
        check_cgroups,
        check_kernel,
        check_processes,
        check_memory,
        check_routing,
    ),
    *(check_forwarding, check_connections, check_watchers, check_neighbours, check_managers, check_registry),
)
