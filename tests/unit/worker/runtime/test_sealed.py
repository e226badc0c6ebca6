"""Tests the sealed in-memory copy of crun, using shell scripts as stand-ins."""

import asyncio
import os
import subprocess
from pathlib import Path

import pytest

from common.settings import DaemonSettings
from worker.runtime import selinux
from worker.runtime.oci import OciRuntime

_FAKE_CRUN_SCRIPT = '#!/bin/sh\n{first}\necho "crun version {version}"\n'


@pytest.fixture(autouse=True)
def _without_selinux(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(selinux, "is_selinux_supported", lambda: False)


def _install(binary: Path, version: str, first: str = "") -> None:
    """Install a fake runtime by renaming a new file over the old one, as a package upgrade does."""
    new = binary.with_name("new")
    new.write_text(_FAKE_CRUN_SCRIPT.format(first=first, version=version))
    new.chmod(0o755)
    new.rename(binary)


def _start_runtime(directory: Path, binary: Path) -> OciRuntime:
    runtime = OciRuntime(DaemonSettings(root=directory / "root", state=directory / "state"), str(binary))
    asyncio.run(runtime.locate_binary())
    return runtime


def _output_of(binary: Path) -> str:
    return subprocess.run([binary], capture_output=True, text=True, check=True).stdout.strip()


def test_crun_runs_from_an_immutable_copy(tmp_path: Path) -> None:
    binary = tmp_path / "crun"
    _install(binary, "1")
    runtime = _start_runtime(tmp_path, binary)
    assert runtime.binary != binary
    assert _output_of(runtime.binary) == "crun version 1"
    with pytest.raises(PermissionError), open(runtime.binary, "r+b") as file:
        file.write(b"#")
    runtime.close()


def test_upgraded_crun_is_used_for_the_next_call(tmp_path: Path) -> None:
    binary = tmp_path / "crun"
    _install(binary, "1")
    runtime = _start_runtime(tmp_path, binary)
    _install(binary, "2")
    assert _output_of(runtime.binary) == "crun version 2"
    binary.unlink()
    assert _output_of(runtime.binary) == "crun version 2"
    runtime.close()


def test_daemons_sharing_a_state_directory_use_separate_copies(tmp_path: Path) -> None:
    binary = tmp_path / "crun"
    _install(binary, "1")
    first, second = _start_runtime(tmp_path, binary), _start_runtime(tmp_path, binary)
    second.close()
    assert _output_of(first.binary) == "crun version 1"
    first.close()


def test_original_binary_is_used_if_the_sealed_copy_cannot_run(tmp_path: Path) -> None:
    binary = tmp_path / "crun"
    _install(binary, "1", "case $0 in */sealed/*) exit 126 ;; esac")
    runtime = _start_runtime(tmp_path, binary)
    assert runtime.binary == binary
    assert runtime.version == "crun version 1"


def test_original_binary_is_used_for_other_runtimes_and_with_selinux(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    other = tmp_path / "runc"
    _install(other, "1")
    assert _start_runtime(tmp_path, other).binary == other
    binary = tmp_path / "crun"
    _install(binary, "1")
    monkeypatch.setattr(selinux, "is_selinux_supported", lambda: True)
    assert _start_runtime(tmp_path, binary).binary == binary


def test_no_file_descriptor_is_leaked(tmp_path: Path) -> None:
    binary = tmp_path / "crun"
    _install(binary, "1")
    before = os.listdir("/proc/self/fd")
    runtime = _start_runtime(tmp_path, binary)
    _install(binary, "2")
    assert runtime.binary
    runtime.close()
    assert len(os.listdir("/proc/self/fd")) == len(before)
