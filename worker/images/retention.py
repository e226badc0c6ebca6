"""Records which blobs this node retains for the registry, with one marker file each. The garbage collector keeps these blobs.

A marker is synced to disk before its blob is announced. For a pushed blob, the marker is written before the blob itself.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from pathlib import Path

from common.clock import restart_if_future
from common.fs.durable import fsync_directory
from worker.images.layout import translate_disk_full


class RetainedBlobs:
    def __init__(self, root: Path) -> None:
        self._marker_dir = root / "registry" / "held"
        self._marker_times: dict[str, float] | None = None  # digest → marker mtime

    def __contains__(self, digest: str) -> bool:
        return digest in self._markers()

    def __iter__(self) -> Iterator[str]:
        return iter([*self._markers()])

    def age(self, digest: str) -> float:
        """Return the seconds since the marker was last written."""
        markers = self._markers()
        now = time.time()
        if digest in markers:
            markers[digest] = restart_if_future(markers[digest], now)
        return now - markers.get(digest, 0.0)

    def add(self, digest: str) -> None:
        """Durably create or refresh the marker. Blocking."""
        with translate_disk_full("the registry"):
            file = self._marker_path(digest)
            new = digest not in self._markers()
            file.touch()
            os.truncate(file, 0)
            if new:
                fsync_directory(self._marker_dir)
        self._markers()[digest] = time.time()

    def mark_orphaned(self, digest: str) -> None:
        """Restart the marker's age, unless that was done since the last `add`. Blocking."""
        file = self._marker_path(digest)
        if not file.stat().st_size:
            os.truncate(file, 1)  # a hole, which needs no disk space
            self._markers()[digest] = time.time()

    def remove(self, digest: str) -> None:
        """Remove the marker. Idempotent and blocking."""
        self._markers().pop(digest, None)
        self._marker_path(digest).unlink(missing_ok=True)

    def _marker_path(self, digest: str) -> Path:
        return self._marker_dir / digest.replace(":", "-")

    def _markers(self) -> dict[str, float]:
        if self._marker_times is None:
            self._marker_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
            self._marker_times = {
                file.name.replace("-", ":"): file.stat().st_mtime for file in self._marker_dir.iterdir()
            }
        return self._marker_times
