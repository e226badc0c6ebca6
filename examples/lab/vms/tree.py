"""Packs the source tree into a small read-only disk at every boot, so that machines run the current working tree."""

from __future__ import annotations

import shutil
import sys
import tempfile
from pathlib import Path

from examples.lab.processes import run
from examples.lab.vms.image import GUEST_FILES_DIR, PROJECT

_PACKAGES = ("shoal", "cli", "common", "manager", "worker")
_BLOCK_SIZE = 4096


def pack(disk: Path, hosts: str) -> None:
    """Write the disk. `hosts` holds lines for /etc/hosts.

    Modules are precompiled because the machines are slow. That has no effect if the Python versions differ.
    """
    with tempfile.TemporaryDirectory(prefix="shoal-tree-") as folder:
        tree = Path(folder)
        for package in _PACKAGES:
            shutil.copytree(PROJECT / package, tree / package)
        shutil.copytree(GUEST_FILES_DIR, tree / "guest")
        (tree / "guest/hosts").write_text(hosts)
        run(sys.executable, "-m", "compileall", "-q", str(tree))
        tree.chmod(0o755)
        disk.unlink(missing_ok=True)
        run(
            "mke2fs",
            "-q",
            "-t",
            "ext4",
            "-O",
            "^has_journal",
            "-E",
            "root_owner=0:0",
            "-d",
            str(tree),
            str(disk),
            _choose_disk_size(tree),
        )


def _choose_disk_size(tree: Path) -> str:
    """Return twice the size of the files, which leaves space for the metadata. The disk is sparse."""
    size = sum(path.lstat().st_size + _BLOCK_SIZE for path in tree.rglob("*"))
    return f"{2 * size // 1024}K"
