"""Tests wrappers for system calls that Python does not expose."""

import os
import threading
from pathlib import Path

from worker.runtime.syscalls import makedirs_beneath, open_in_root


def test_dotdot_path_resolves_during_concurrent_renames(tmp_path: Path) -> None:
    """During a concurrent rename, the kernel cannot validate ".." and returns EAGAIN, so the call must be retried."""
    (tmp_path / "a").mkdir()
    (tmp_path / "one").touch()
    stop = threading.Event()

    def rename() -> None:
        while not stop.is_set():
            os.rename(tmp_path / "one", tmp_path / "two")
            os.rename(tmp_path / "two", tmp_path / "one")

    renamer = threading.Thread(target=rename)
    renamer.start()
    root = os.open(tmp_path, os.O_PATH)
    try:
        for _ in range(3000):
            os.close(open_in_root(root, "a/../" * 50, os.O_PATH))
    finally:
        stop.set()
        renamer.join()
        os.close(root)


def test_directories_are_created_only_beneath_the_root(tmp_path: Path) -> None:
    volume, outside = tmp_path / "volume", tmp_path / "outside"
    volume.mkdir()
    outside.mkdir()
    (volume / "out").symlink_to(outside)
    (volume / "file").touch()
    for path in ("a/b", "a//b/./c", "out/x", "file/x", "file"):
        makedirs_beneath(volume, path)
    assert sorted(str(entry.relative_to(volume)) for entry in volume.rglob("*")) == ["a", "a/b", "a/b/c", "file", "out"]
    assert [*outside.iterdir()] == []
