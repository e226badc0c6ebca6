"""Selects runc on a host that cannot get a working crun. The choice is stored, so installing crun later changes nothing."""

from __future__ import annotations

import os
import re
import shutil
import subprocess

from common.host.requirements import HostRequirement

RUNC = HostRequirement("runc", "runs containers", "runc", "runc", essential=True)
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


def _read_major_version(label: str, *command: str) -> int | None:
    try:
        result = subprocess.run(command, capture_output=True, text=True, env={**os.environ, "LC_ALL": "C"}, check=False)
    except OSError:
        return None
    match = re.search(rf"{label} (?:\d+:)?(\d+)\.", result.stdout)
    return int(match[1]) if match else None
