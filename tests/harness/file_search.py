"""Searches files for byte strings, to check where secrets are and are not stored."""

import os
from collections.abc import Collection, Iterator
from pathlib import Path


def unique_files(directory: Path, *, without: Collection[str] = ()) -> Iterator[Path]:
    """Yield each regular file under `directory` once per inode, since busybox has about 400 hard links.

    `without` lists directories to skip, by name or path.
    """
    inodes = set()
    for parent, subdirectories, names in os.walk(directory):
        subdirectories[:] = [
            name for name in subdirectories if name not in without and f"{parent}/{name}" not in without
        ]
        for entry in (Path(parent, name) for name in names):
            try:
                stat = entry.lstat()
            except FileNotFoundError:  # deleted during the walk
                continue
            if (key := (stat.st_dev, stat.st_ino)) not in inodes and not entry.is_symlink() and entry.is_file():
                inodes.add(key)
                yield entry


def files_containing(directory: Path, *needles: bytes, without: Collection[str] = ()) -> list[Path]:
    """Return the files that contain any of `needles`."""
    return [file for file in unique_files(directory, without=without) if _contains_any(file, needles)]


def _contains_any(file: Path, needles: tuple[bytes, ...]) -> bool:
    try:
        data = file.read_bytes()
    except OSError:  # deleted during the walk, or a namespace file
        return False
    return any(needle in data for needle in needles)
