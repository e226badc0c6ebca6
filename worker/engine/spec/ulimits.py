"""Validates ulimits by Docker's names and clamps them to what the daemon is allowed to grant."""

from __future__ import annotations

import resource
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from common.errors import InvalidArgument
from common.model.shared import Ulimit

_ULIMIT_NAMES = (
    "core", "cpu", "data", "fsize", "locks", "memlock", "msgqueue", "nice", "nofile", "nproc", "rss", "rtprio", "rttime",
    "sigpending", "stack",
)  # fmt: skip
_LIMIT_NUMBERS = {"locks": 10, "sigpending": 11, "msgqueue": 12, "nice": 13, "rtprio": 14, "rttime": 15}
_CAP_SYS_RESOURCE = 24  # capability number
_MIN_RUNTIME_NOFILE = 64  # descriptors; crun applies the limit before it opens its own files
# The default for a systemd service. The daemon's own limit is higher, and some programs iterate over every possible descriptor.
_DEFAULT_NOFILE = Ulimit(name="nofile", soft=1024, hard=524288)


def clamp_ulimits(limits: Sequence[Ulimit], warnings: list[str]) -> list[Ulimit]:
    """Return the limits that can be set, adding a warning for each one that was lowered. -1 is unlimited. Raises InvalidArgument."""
    return [_clamp(limit, warnings) for limit in limits]


def _clamp(limit: Ulimit, warnings: list[str]) -> Ulimit:
    if limit.name not in _ULIMIT_NAMES:
        raise InvalidArgument(f"invalid ulimit type: {limit.name}")
    soft, hard = limit.soft, limit.hard
    if hard != -1 and (soft > hard or soft == -1):
        raise InvalidArgument(f"ulimit soft limit must be less than or equal to hard limit: {soft} > {hard}")
    ceiling = _highest_grantable_limit(limit.name)
    if ceiling == -1 or (hard != -1 and hard <= ceiling):
        return limit
    clamped = Ulimit(name=limit.name, soft=ceiling if soft == -1 else min(soft, ceiling), hard=ceiling)
    warnings.append(f"ulimit {limit.name}={soft}:{hard} exceeds the host limit: using {clamped.soft}:{ceiling} instead")
    return clamped


def _highest_grantable_limit(name: str) -> int:
    if not _can_raise_limits():
        return resource.getrlimit(_rlimit_number(name))[1]
    if name == "nofile":  # no capability lifts the kernel's maximum
        return int(Path("/proc/sys/fs/nr_open").read_text())
    return -1


def oci_rlimits(limits: Iterable[Ulimit]) -> list[dict[str, object]]:
    """Return OCI's process.rlimits. A nofile limit too low for the runtime is raised here and set later by `apply_low_nofile_limit`."""
    by_name = {"nofile": _default_nofile()} | {limit.name: limit for limit in limits}
    return [
        {"type": f"RLIMIT_{limit.name.upper()}", "soft": limit.soft % 2**64, "hard": limit.hard % 2**64}
        for limit in map(_raise_to_runtime_minimum, by_name.values())
    ]


def _default_nofile() -> Ulimit:
    ceiling = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    hard = _DEFAULT_NOFILE.hard if ceiling == -1 else min(ceiling, _DEFAULT_NOFILE.hard)
    return Ulimit(name=_DEFAULT_NOFILE.name, soft=min(_DEFAULT_NOFILE.soft, hard), hard=hard)


def _raise_to_runtime_minimum(limit: Ulimit) -> Ulimit:
    if not _is_below_runtime_minimum(limit):
        return limit
    hard = limit.hard if limit.hard == -1 else max(limit.hard, _MIN_RUNTIME_NOFILE)
    return Ulimit(name=limit.name, soft=_MIN_RUNTIME_NOFILE, hard=hard)


def _is_below_runtime_minimum(limit: Ulimit) -> bool:
    return limit.name == "nofile" and 0 <= limit.soft < _MIN_RUNTIME_NOFILE


def apply_low_nofile_limit(pid: int, limits: Iterable[Ulimit]) -> None:
    """Set the requested nofile limit on process `pid` if `oci_rlimits` had to raise the limit for the runtime."""
    for limit in filter(_is_below_runtime_minimum, limits):
        with suppress(ProcessLookupError):
            resource.prlimit(pid, resource.RLIMIT_NOFILE, (limit.soft, limit.hard))


def _rlimit_number(name: str) -> int:
    return _LIMIT_NUMBERS.get(name) or int(getattr(resource, f"RLIMIT_{name.upper()}"))


def _can_raise_limits() -> bool:
    status = Path("/proc/self/status").read_text()
    effective = next(line.split()[1] for line in status.splitlines() if line.startswith("CapEff:"))
    return bool(int(effective, 16) >> _CAP_SYS_RESOURCE & 1)
