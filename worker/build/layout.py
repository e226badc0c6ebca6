"""Where the builder's files lie below the daemon's root folder.

build/snapshots/<id>/   diff/ (what one step changed) and snapshot.json, of steps whose result is kept
build/caches/<name>/    data/ and cache.json: the folders of RUN --mount=type=cache
build/work/<id>/        upper/, work/, merged/: steps under way; contexts and downloads of builds under way
layers/l/<short>        links to the diff folders, beside those of images' layers
"""

from __future__ import annotations

import secrets
from pathlib import Path

from worker.images.layout import StorageLayout as ImageLayout


class BuildLayout:
    def __init__(self, images: ImageLayout) -> None:
        root = images.root / "build"
        self.snapshots = root / "snapshots"
        self.caches = root / "caches"
        self.work_dir = root / "work"
        self.links = images.links

    def create_dirs(self) -> None:
        for folder in (self.snapshots, self.caches, self.work_dir):
            folder.mkdir(parents=True, exist_ok=True, mode=0o711)

    def snapshot_dir(self, id: str) -> Path:
        return self.snapshots / id

    def diff_dir(self, id: str) -> Path:
        return self.snapshots / id / "diff"

    def create_work_dir(self) -> Path:
        """A new folder of one step or build; the next start removes what is left of it."""
        folder = self.work_dir / secrets.token_hex(8)
        folder.mkdir(mode=0o755)
        return folder

    def trash_path(self) -> Path:
        """A free name to rename to before removing."""
        return self.work_dir / secrets.token_hex(8)
