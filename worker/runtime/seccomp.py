"""Converts seccomp profiles from Docker's format to OCI's linux.seccomp. seccomp.json is Docker's default profile.

The rules that apply depend on the container's capabilities and on the host's architecture and kernel.
worker/runtime/seccomp_cache.py caches the compiled filters.
"""

from __future__ import annotations

import json
import platform
from collections.abc import Collection, Mapping
from functools import cache
from pathlib import Path
from typing import Any, Literal

from common.errors import InvalidArgument

_ARCHITECTURES = {  # uname -m → (name in includes and excludes, libseccomp's name)
    "x86_64": ("amd64", "SCMP_ARCH_X86_64"),
    "aarch64": ("arm64", "SCMP_ARCH_AARCH64"),
    "riscv64": ("riscv64", "SCMP_ARCH_RISCV64"),
    "s390x": ("s390x", "SCMP_ARCH_S390X"),
    "ppc64le": ("ppc64le", "SCMP_ARCH_PPC64LE"),
    "armv6l": ("arm", "SCMP_ARCH_ARM"),
    "armv7l": ("arm", "SCMP_ARCH_ARM"),
    "armv8l": ("arm", "SCMP_ARCH_ARM"),
    "i686": ("x86", "SCMP_ARCH_X86"),
    "loongarch64": ("loong64", "SCMP_ARCH_LOONGARCH64"),
}
_RULE_FIELDS = {"name", "names", "action", "args", "errnoRet", "comment", "includes", "excludes"}
_PROFILE_FIELDS = {"defaultAction", "defaultErrnoRet", "architectures", "archMap", "syscalls", "flags"}
_PROFILE_FIELDS |= {"listenerPath", "listenerMetadata"}


@cache
def default_seccomp_profile() -> dict[str, Any]:
    """Return Docker's default profile, an allowlist under which all other system calls fail with EPERM."""
    value: dict[str, Any] = json.loads(Path(__file__).with_name("seccomp.json").read_bytes())
    return value


def parse_seccomp_profile(text: str) -> dict[str, Any]:
    """Parse a user's JSON profile, as sent by `--security-opt seccomp=FILE`. Raises InvalidArgument."""
    try:
        value = json.loads(text)
    except json.JSONDecodeError as error:
        raise InvalidArgument(f"failed to decode seccomp profile: {error}") from None
    if not isinstance(value, dict) or not isinstance(value.get("defaultAction"), str):
        raise InvalidArgument("invalid seccomp profile: must be a JSON object with a defaultAction")
    if unknown := sorted(set(value) - _PROFILE_FIELDS):
        raise InvalidArgument(f"invalid seccomp profile: unknown field {unknown[0]!r}")
    if value.get("archMap") and value.get("architectures"):
        raise InvalidArgument("invalid seccomp profile: use either 'architectures' or 'archMap'")
    return value


def resolve_seccomp_profile(
    capabilities: Collection[str],
    profile: Mapping[str, Any] | Literal["unconfined"] | None,
    *,
    machine: str = "",
    kernel: str = "",
) -> dict[str, Any] | None:
    """Return OCI's linux.seccomp for a container with these capabilities, or None if it is unconfined.

    `profile` is a parsed profile, "unconfined", or None for the default profile. `machine` and `kernel` (uname -m, uname -r)
    default to the host's. Raises InvalidArgument.
    """
    if profile == "unconfined":
        return None
    source = default_seccomp_profile() if profile is None else profile
    arch, seccomp_arch = _arch_names(machine or platform.machine())
    matcher = _RuleMatcher(frozenset(capabilities), arch, _parse_kernel_version(kernel or platform.release()))
    rules = [_to_oci_rule(rule) for rule in source.get("syscalls") or () if matcher.matches(rule)]
    result = {
        "defaultAction": source["defaultAction"],
        "architectures": source.get("architectures") or _expand_architectures(source, seccomp_arch),
        "syscalls": rules,
    }
    extra = {field: source[field] for field in ("defaultErrnoRet", "flags") if source.get(field) is not None}
    return result | extra


class _RuleMatcher:
    """Evaluates the `includes` and `excludes` conditions of rules."""

    def __init__(self, capabilities: frozenset[str], arch: str, kernel: tuple[int, int]) -> None:
        self._capabilities = capabilities
        self._arch = arch
        self._kernel = kernel

    def matches(self, rule: Mapping[str, Any]) -> bool:
        if unknown := sorted(set(rule) - _RULE_FIELDS):
            raise InvalidArgument(f"invalid seccomp profile: unknown field {unknown[0]!r} in a rule")
        include, exclude = rule.get("includes") or {}, rule.get("excludes") or {}
        if include.get("arches") and self._arch not in include["arches"]:
            return False
        if not self._capabilities.issuperset(include.get("caps") or ()):
            return False
        if include.get("minKernel") and self._kernel < _parse_kernel_version(include["minKernel"]):
            return False
        if self._arch in (exclude.get("arches") or ()) or self._capabilities.intersection(exclude.get("caps") or ()):
            return False
        return not (exclude.get("minKernel") and self._kernel >= _parse_kernel_version(exclude["minKernel"]))


def _to_oci_rule(rule: Mapping[str, Any]) -> dict[str, Any]:
    names = rule.get("names") or ([rule["name"]] if rule.get("name") else [])
    if not names or "action" not in rule:
        raise InvalidArgument("invalid seccomp profile: each rule must have names and an action")
    result = {"names": list(names), "action": rule["action"]}
    return result | {field: rule[field] for field in ("args", "errnoRet") if rule.get(field) not in (None, [])}


def _expand_architectures(source: Mapping[str, Any], native: str) -> list[str]:
    for entry in source.get("archMap") or ():
        if entry.get("architecture") == native:
            return [native, *(entry.get("subArchitectures") or ())]
    return [native]


def _arch_names(name: str) -> tuple[str, str]:
    try:
        return _ARCHITECTURES[name]
    except KeyError:
        raise InvalidArgument(
            f"seccomp is not supported on architecture {name!r}: use --security-opt seccomp=unconfined"
        ) from None


def _parse_kernel_version(release: str) -> tuple[int, int]:
    major, _, rest = release.partition(".")
    minor = rest.partition(".")[0].partition("-")[0]
    try:
        return int(major), int(minor)
    except ValueError:
        raise InvalidArgument(f"invalid kernel version {release!r} in a seccomp profile") from None
