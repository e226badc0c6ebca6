"""Tests seccomp profiles: conditional rules, the default allowlist and invalid input."""

import json
import socket
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from common.errors import InvalidArgument
from worker.runtime.capabilities import DEFAULT_CAPABILITIES
from worker.runtime.seccomp import default_seccomp_profile, parse_seccomp_profile, resolve_seccomp_profile
from worker.runtime.seccomp_cache import SeccompCache


def resolved(*capabilities: str, profile: Any = None, kernel: str = "6.1.0", machine: str = "x86_64") -> dict[str, Any]:
    result = resolve_seccomp_profile({*DEFAULT_CAPABILITIES, *capabilities}, profile, machine=machine, kernel=kernel)
    assert result is not None
    return result


def allowed_syscalls(oci: dict[str, Any]) -> set[str]:
    """Return the system calls that are allowed regardless of their arguments."""
    rules = (rule for rule in oci["syscalls"] if rule["action"] == "SCMP_ACT_ALLOW" and "args" not in rule)
    return {name for rule in rules for name in rule["names"]}


def test_default_profile_denies_unlisted_syscalls() -> None:
    oci = resolved()
    assert (oci["defaultAction"], oci["defaultErrnoRet"]) == ("SCMP_ACT_ERRNO", 1)
    assert {"read", "execve", "openat2", "chroot"} <= allowed_syscalls(oci)
    denied = {"unshare", "mount", "setns", "bpf", "clone3", "keyctl", "io_uring_setup", "reboot", "clone"}
    assert not denied & allowed_syscalls(oci)


def test_clone_cannot_create_namespaces() -> None:
    clone = [rule for rule in resolved()["syscalls"] if rule["names"] == ["clone"]]
    assert [rule["args"][0]["value"] for rule in clone] == [0x7E020000]
    clone3 = [rule for rule in resolved()["syscalls"] if rule["names"] == ["clone3"]]
    assert [(rule["action"], rule["errnoRet"]) for rule in clone3] == [("SCMP_ACT_ERRNO", 38)]


def test_capability_allows_its_syscalls() -> None:
    assert {"mount", "unshare", "clone", "clone3"} <= allowed_syscalls(resolved("CAP_SYS_ADMIN"))
    assert "reboot" in allowed_syscalls(resolved("CAP_SYS_BOOT"))


def test_rules_depend_on_kernel_version_and_architecture() -> None:
    assert "ptrace" in allowed_syscalls(resolved(kernel="4.8.0-generic"))
    assert "ptrace" not in allowed_syscalls(resolved(kernel="4.7.10"))
    assert resolved(machine="aarch64")["architectures"] == ["SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"]
    assert "arch_prctl" in allowed_syscalls(resolved())
    assert "arch_prctl" not in allowed_syscalls(resolved(machine="aarch64"))


def test_unconfined_is_no_profile() -> None:
    assert resolve_seccomp_profile(DEFAULT_CAPABILITIES, "unconfined") is None


def test_a_users_profile_is_resolved_the_same_way() -> None:
    text = json.dumps({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"name": "chmod", "action": "SCMP_ACT_ERRNO"}]})
    oci = resolved(profile=parse_seccomp_profile(text))
    assert oci["syscalls"] == [{"names": ["chmod"], "action": "SCMP_ACT_ERRNO"}]
    assert oci["architectures"] == ["SCMP_ARCH_X86_64"]


@pytest.mark.parametrize(
    "text",
    ["", "{", "[]", "{}", '{"defaultAction": 1}', '{"defaultAction": "SCMP_ACT_ALLOW", "sysCalls": []}'],
)
def test_a_broken_profile_is_refused(text: str) -> None:
    with pytest.raises(InvalidArgument, match="seccomp profile"):
        parse_seccomp_profile(text)


def test_a_rule_with_unknown_fields_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="'nmaes'"):
        resolved(
            profile={"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"nmaes": ["x"], "action": "SCMP_ACT_ERRNO"}]}
        )


def test_default_allowlist_has_no_duplicates() -> None:
    names = default_seccomp_profile()["syscalls"][0]["names"]
    assert sorted(set(names)) == sorted(names)


def allowed_families(syscall: str) -> set[int]:
    assert syscall not in allowed_syscalls(resolved())
    compare = {"SCMP_CMP_LT": int.__lt__, "SCMP_CMP_EQ": int.__eq__}
    rules = [rule["args"][0] for rule in resolved()["syscalls"] if rule["names"] == [syscall]]
    return {family for family in range(64) if any(compare[rule["op"]](family, rule["value"]) for rule in rules)}


def test_obsolete_risky_and_unknown_socket_families_are_denied() -> None:
    obsolete = {3, 4, 5, 6, 11, 12, 19, 20, 23, 25, 34, 37}
    denied = {*obsolete, socket.AF_ALG, socket.AF_VSOCK, *range(46, 64)}
    assert allowed_families("socket") == {*range(64)} - denied


def test_socket_pairs_are_limited_to_unix_and_tipc() -> None:
    assert allowed_families("socketpair") == {socket.AF_UNIX, socket.AF_TIPC}


def test_security_module_calls_need_sys_admin() -> None:
    calls = {"lsm_get_self_attr", "lsm_list_modules", "lsm_set_self_attr"}
    assert calls.isdisjoint(allowed_syscalls(resolved()))
    assert calls <= allowed_syscalls(resolved("CAP_SYS_ADMIN"))


async def test_cached_filter_is_reused_only_for_the_same_rules(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    compile_filter = AsyncMock(side_effect=[b"before", b"after"])
    monkeypatch.setattr(SeccompCache, "_compile", compile_filter)
    settings: Any = SimpleNamespace(root=tmp_path, state=tmp_path)
    runtime: Any = SimpleNamespace(name="crun", version="1.21", is_crun=True)
    earlier = resolved() | {"syscalls": resolved()["syscalls"][:1]}

    configs = [await SeccompCache(settings, runtime).resolve(profile) for profile in (earlier, resolved(), resolved())]
    assert configs[0] != configs[1] == configs[2]
    assert compile_filter.await_count == 2


@pytest.mark.parametrize("machine", ["armv7l", "loongarch64", "i686"])
def test_uncommon_architectures_have_profiles(machine: str) -> None:
    assert "read" in allowed_syscalls(resolved(machine=machine))
