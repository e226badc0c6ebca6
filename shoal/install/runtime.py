"""Selects runc on a host that cannot get a working crun. The choice is stored, so installing crun later changes nothing."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

from common.fs.durable import write_file_atomically
from common.fs.textfiles import read_text
from common.host.requirements import HostRequirement

RUNC = HostRequirement("runc", "runs containers", "runc", "runc", essential=True)
RUNC_SETTING = 'runtime = "runc"'
_MIN_CRUN_MAJOR_VERSION = 1  # 0.17, from Ubuntu 22.04 and Debian 11, cannot load the default seccomp profile


def should_use_runc() -> bool:
    """Return whether crun, which starts containers faster, is too old, or is unavailable on a host that has runc."""
    if shutil.which("crun"):
        version = _read_major_version("crun version", "crun", "--version")
        return version is not None and version < _MIN_CRUN_MAJOR_VERSION

    version = _read_major_version("Candidate:", "apt-cache", "policy", "crun")
    if version is not None:
        return version < _MIN_CRUN_MAJOR_VERSION
    return RUNC.is_installed and not shutil.which("dnf")  # Fedora and RHEL have a recent crun


def store_runc_setting(config_file: Path) -> None:
    """Add the setting at the top of the file, where it is outside all TOML tables."""
    config_file = config_file.resolve()
    config_file.parent.mkdir(parents=True, exist_ok=True)
    config_file.touch(mode=0o644)
    content = f"{RUNC_SETTING}\n{read_text(config_file)}"
    write_file_atomically(config_file, content.encode(), mode=config_file.stat().st_mode & 0o777)


def _read_major_version(label: str, *command: str) -> int | None:
    try:
        result = subprocess.run(command, capture_output=True, text=True, env={**os.environ, "LC_ALL": "C"}, check=False)
    except OSError:
        return None
    match = re.search(rf"{label} (?:\d+:)?(\d+)\.", result.stdout)
    return int(match[1]) if match else None
