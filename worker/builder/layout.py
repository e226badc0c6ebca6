"""Defines the builder's directories under the daemon's root directory.

build/snapshots/<id>/   diff/ (one step's changes) and snapshot.json, for cached steps
build/caches/<name>/    data/ and cache.json, for RUN --mount=type=cache
build/work/<id>/        upper/, work/ and merged/ of running steps; contexts and downloads of running builds
layers/l/<short>        links to the diff directories, next to those of image layers
"""

from __future__ import annotations

import secrets
from pathlib import Path

from worker.images.layout import ImageStorageLayout as ImageLayout


class BuildDirectoryLayout:
    def __init__(self, images: ImageLayout) -> None:
        root = images.root / "build"
        self.snapshots = root / "snapshots"
        self.caches = root / "caches"
        self.work_dir = root / "work"
        self.links = images.links

    def create_dirs(self) -> None:
        for directory in (self.snapshots, self.caches, self.work_dir):
            directory.mkdir(parents=True, exist_ok=True, mode=0o711)

    def snapshot_dir(self, id: str) -> Path:
        return self.snapshots / id

    def diff_dir(self, id: str) -> Path:
        return self.snapshots / id / "diff"

    def create_work_dir(self) -> Path:
        """Create a temporary directory for a step or build. The next daemon start removes any that remain."""
        directory = self.work_dir / secrets.token_hex(8)
        directory.mkdir(mode=0o755)
        return directory

    def trash_path(self) -> Path:
        """Return an unused path. A directory is moved there before it is deleted."""
        return self.work_dir / secrets.token_hex(8)
