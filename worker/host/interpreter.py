"""Compares the Python that runs the daemon with those on the disk, which a distribution upgrade changes."""

from __future__ import annotations

import re
import sys
from pathlib import Path

SYSTEM_PYTHON = Path("/usr/bin/python3")


def is_interpreter_lost() -> bool:
    """Return whether this installation's Python was removed or became another version, so that nothing can start from it."""
    executable = Path(sys.executable)
    return not executable.exists() or _read_minor_version(executable) not in (None, sys.version_info.minor)


def find_newer_system_python() -> str:
    """Return the version of the distribution's Python if it is newer than the running one, or ""."""
    minor = _read_minor_version(SYSTEM_PYTHON)
    return f"3.{minor}" if minor and minor > sys.version_info.minor else ""


def _read_minor_version(executable: Path) -> int | None:
    match = re.fullmatch(r"python3\.(\d+)", executable.resolve().name)
    return int(match[1]) if match else None
