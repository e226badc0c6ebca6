"""Tests seccomp profiles: conditional rules, the default allowlist and invalid input."""

import json
from typing import Any

import pytest

from common.errors import InvalidArgument
from worker.runtime.capabilities import DEFAULT_CAPABILITIES
from worker.runtime.seccomp import default_seccomp_profile, parse_seccomp_profile, resolve_seccomp_profile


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


def test_af_alg_and_af_vsock_sockets_are_denied() -> None:
    """AF_ALG is 38 and AF_VSOCK is 40."""
    compare = {"SCMP_CMP_LT": int.__lt__, "SCMP_CMP_EQ": int.__eq__, "SCMP_CMP_GT": int.__gt__}
    rules = [rule["args"][0] for rule in resolved()["syscalls"] if rule["names"] == ["socket"]]
    denied = [n for n in range(60) if not any(compare[rule["op"]](n, rule["value"]) for rule in rules)]
    assert denied == [38, 40]
    assert "socket" not in allowed_syscalls(resolved())


@pytest.mark.parametrize("machine", ["armv7l", "loongarch64", "i686"])
def test_uncommon_architectures_have_profiles(machine: str) -> None:
    assert "read" in allowed_syscalls(resolved(machine=machine))
