"""Tests AppArmor profile selection and validation. Loading into a real kernel is covered in tests/vms."""

from pathlib import Path

import pytest

from common.errors import InvalidArgument, ShoalError, Unsupported
from common.model.container import HostConfig
from worker.engine.spec.security import parse_security
from worker.runtime import apparmor


@pytest.fixture
def kernel(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """Fake a kernel with AppArmor and return its profile list file."""
    profiles = tmp_path / "profiles"
    profiles.write_text("/usr/sbin/foo (bar) (complain)\ndocker-default (enforce)\n")
    monkeypatch.setattr(apparmor, "_PROFILES_FILE", profiles)
    monkeypatch.setattr(apparmor, "is_apparmor_supported", lambda: True)
    monkeypatch.setattr(apparmor, "_loaded_by_this_process", set())
    parser = tmp_path / "apparmor_parser"
    parser.write_text(f"#!/bin/sh\nexec cat >>{tmp_path}/parsed\n")
    parser.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    return profiles


def host_config(*options: str, privileged: bool = False) -> HostConfig:
    return HostConfig(security_opt=list(options), privileged=privileged)


async def test_a_profile_must_be_loaded(kernel: Path) -> None:
    assert apparmor.loaded_apparmor_profiles() == {"/usr/sbin/foo (bar)", "docker-default"}
    for name in ("unconfined", "docker-default", "/usr/sbin/foo (bar)"):
        await apparmor.ensure_apparmor_profile(name)
    with pytest.raises(InvalidArgument, match="'mine' is not loaded"):
        await apparmor.ensure_apparmor_profile("mine")


async def test_the_default_profile_replaces_an_older_one_once(kernel: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apparmor, "_ABI_FILE", kernel)
    for _ in range(2):
        await apparmor.ensure_apparmor_profile("docker-default")
    text = kernel.with_name("parsed").read_text()
    assert text.startswith("abi <abi/3.0>,\nprofile docker-default ")
    assert text.count("deny network alg,") == 1
    assert all(f"signal (receive) peer={runtime}," in text for runtime in ("runc", "crun"))


async def test_refresh_gives_running_containers_the_rules_for_stacked_profiles(kernel: Path) -> None:
    await apparmor.refresh_default_profile()
    text = kernel.with_name("parsed").read_text()
    for peer in ("*//&docker-default", "docker-default//&*"):
        assert f'signal (send, receive) peer="{peer}",' in text
        assert f'ptrace (read, readby, trace, tracedby) peer="{peer}",' in text


async def test_refresh_loads_no_profile_that_is_not_in_use(kernel: Path) -> None:
    kernel.write_text("")
    await apparmor.refresh_default_profile()
    assert not kernel.with_name("parsed").exists()


async def test_failed_refresh_is_retried_by_the_next_container(kernel: Path) -> None:
    kernel.with_name("apparmor_parser").write_text("#!/bin/sh\ncat >/dev/null; echo busy >&2; exit 1\n")
    await apparmor.refresh_default_profile()
    with pytest.raises(ShoalError, match="busy"):
        await apparmor.ensure_apparmor_profile("docker-default")


def test_containers_are_confined_unless_they_are_privileged(kernel: Path) -> None:
    assert parse_security(host_config()).apparmor == "docker-default"
    assert parse_security(host_config(privileged=True)).apparmor == "unconfined"
    assert parse_security(host_config("apparmor=mine", privileged=True)).apparmor == "mine"
    assert parse_security(host_config("apparmor=unconfined")).apparmor == "unconfined"


def test_named_profile_is_rejected_when_apparmor_is_disabled(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apparmor, "is_apparmor_supported", lambda: False)
    assert parse_security(host_config()).apparmor == parse_security(host_config("apparmor=unconfined")).apparmor == ""
    with pytest.raises(Unsupported, match="AppArmor is disabled"):
        parse_security(host_config("apparmor=mine"))
