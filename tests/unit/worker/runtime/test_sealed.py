"""Tests the sealed in-memory copy of crun, using shell scripts as stand-ins."""

import asyncio
import os
import subprocess
from pathlib import Path

import pytest

from common.settings import Settings
from worker.runtime import selinux
from worker.runtime.oci import OciRuntime

_FAKE_CRUN_SCRIPT = '#!/bin/sh\n{first}\necho "crun version {version}"\n'


@pytest.fixture(autouse=True)
def _without_selinux(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(selinux, "is_supported", lambda: False)


def _install(program: Path, version: str, first: str = "") -> None:
    """Install a fake runtime by renaming a new file over the old one, as a package upgrade does."""
    new = program.with_name("new")
    new.write_text(_FAKE_CRUN_SCRIPT.format(first=first, version=version))
    new.chmod(0o755)
    new.rename(program)


def _start_runtime(folder: Path, program: Path) -> OciRuntime:
    runtime = OciRuntime(Settings(root=folder / "root", state=folder / "state"), str(program))
    asyncio.run(runtime.start_up())
    return runtime


def _output_of(program: Path) -> str:
    return subprocess.run([program], capture_output=True, text=True, check=True).stdout.strip()


def test_crun_runs_from_an_immutable_copy(tmp_path: Path) -> None:
    program = tmp_path / "crun"
    _install(program, "1")
    runtime = _start_runtime(tmp_path, program)
    assert runtime.binary != program
    assert _output_of(runtime.binary) == "crun version 1"
    with pytest.raises(PermissionError), open(runtime.binary, "r+b") as file:
        file.write(b"#")
    runtime.close()


def test_upgraded_crun_is_used_for_the_next_call(tmp_path: Path) -> None:
    program = tmp_path / "crun"
    _install(program, "1")
    runtime = _start_runtime(tmp_path, program)
    _install(program, "2")
    assert _output_of(runtime.binary) == "crun version 2"
    program.unlink()
    assert _output_of(runtime.binary) == "crun version 2"
    runtime.close()


def test_daemons_sharing_a_state_directory_use_separate_copies(tmp_path: Path) -> None:
    program = tmp_path / "crun"
    _install(program, "1")
    first, second = _start_runtime(tmp_path, program), _start_runtime(tmp_path, program)
    second.close()
    assert _output_of(first.binary) == "crun version 1"
    first.close()


def test_original_binary_is_used_if_the_sealed_copy_cannot_run(tmp_path: Path) -> None:
    program = tmp_path / "crun"
    _install(program, "1", "case $0 in */sealed/*) exit 126 ;; esac")
    runtime = _start_runtime(tmp_path, program)
    assert runtime.binary == program
    assert runtime.version == "crun version 1"


def test_original_binary_is_used_for_other_runtimes_and_with_selinux(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    other = tmp_path / "runc"
    _install(other, "1")
    assert _start_runtime(tmp_path, other).binary == other
    program = tmp_path / "crun"
    _install(program, "1")
    monkeypatch.setattr(selinux, "is_supported", lambda: True)
    assert _start_runtime(tmp_path, program).binary == program


def test_no_file_descriptor_is_leaked(tmp_path: Path) -> None:
    program = tmp_path / "crun"
    _install(program, "1")
    before = os.listdir("/proc/self/fd")
    runtime = _start_runtime(tmp_path, program)
    _install(program, "2")
    assert runtime.binary
    runtime.close()
    assert len(os.listdir("/proc/self/fd")) == len(before)
