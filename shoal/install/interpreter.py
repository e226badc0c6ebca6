"""Keeps an installation on its Python version through a distribution upgrade.

A virtual environment's packages work with one minor version, but it usually links to /usr/bin/python3, which such an upgrade
points at the next one. The old interpreter stays installed, unless apt considers it unused.
"""

from __future__ import annotations

import os
import sys
import sysconfig
from pathlib import Path

VERSIONED_PYTHON = f"python{sysconfig.get_python_version()}"  # names both the executable and its Debian package


def find_unversioned_link() -> Path | None:
    """Return the link from this virtual environment to its interpreter, if it does not name the version but could."""
    link = Path(sys.executable)
    if sys.prefix == sys.base_prefix or link.resolve().name != VERSIONED_PYTHON:
        return None

    while link.is_symlink():
        target = link.parent / link.readlink()
        if target.parent != link.parent:
            return None if target.name == VERSIONED_PYTHON else link
        link = target
    return None


def pin_link(link: Path) -> None:
    """Point a link directly at the file that it resolves to. This is atomic, because a running daemon may be using it."""
    replacement = link.with_name(f"{link.name}.new")
    replacement.unlink(missing_ok=True)
    replacement.symlink_to(link.resolve())
    os.replace(replacement, link)
