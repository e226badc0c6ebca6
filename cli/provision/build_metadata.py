"""Determines the version and the pinned dependencies of a build, for the wheel and for the bundle that servers get.

A development build replaces the 0 of `.dev0` with the UTC time of its commit, as in 0.2.0.dev20261227140530. Unlike a commit count,
the time is also known in shallow clones and source archives. The build hooks load this file, so it imports only the standard library.
"""

from __future__ import annotations

import re
import subprocess
from datetime import UTC, datetime
from pathlib import Path

VERSION_MODULE = "common/version.py"
UNDATED_SUFFIX = ".dev0"
_DECLARATION = re.compile(r'^VERSION = "(.+)"$', re.MULTILINE)


def find_build_version(root: Path) -> str:
    """Return the version of a build of this source tree. It keeps `.dev0` if the commit is unknown."""
    declared: str = _DECLARATION.findall((root / VERSION_MODULE).read_text(encoding="utf-8"))[0]
    if not declared.endswith(UNDATED_SUFFIX):
        return declared

    seconds = _read_commit_time(root).strip()
    if not seconds.isdigit():
        return declared
    committed_at = datetime.fromtimestamp(int(seconds), UTC)
    return f"{declared.removesuffix(UNDATED_SUFFIX)}.dev{committed_at:%Y%m%d%H%M%S}"


def render_version_module(root: Path, version: str) -> bytes:
    """Return the tree's version module, changed to declare `version`."""
    source = (root / VERSION_MODULE).read_text(encoding="utf-8")
    return _DECLARATION.sub(f'VERSION = "{version}"', source).encode()


def read_pinned_requirements(package_dir: Path) -> list[str]:
    """Return the tested version of every direct and indirect dependency on Linux. `package_dir` is the package `shoal`."""
    lines = (package_dir / "requirements.txt").read_text(encoding="utf-8").splitlines()
    return [line for line in lines if line and not line.startswith("#")]


def _read_commit_time(root: Path) -> str:
    try:
        if not (root / ".git").exists():
            return (root / "packaging/commit-time").read_text(encoding="utf-8")  # `git archive` fills it in

        # With an explicit directory, git also reads the checkout of another user, as in `sudo pipx install .`.
        command = ["git", f"--git-dir={root / '.git'}", "log", "-1", "--no-show-signature", "--format=%ct"]
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False).stdout
    except FileNotFoundError:
        return ""
