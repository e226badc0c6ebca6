"""Searches files for byte strings, to check where secrets are and are not stored."""

import os
from collections.abc import Collection, Iterator
from pathlib import Path


def unique_files(folder: Path, *, without: Collection[str] = ()) -> Iterator[Path]:
    """Yield each regular file under `folder` once per inode, since busybox has about 400 hard links.

    `without` lists directories to skip, by name or path.
    """
    seen = set()
    for place, folders, names in os.walk(folder):
        folders[:] = [name for name in folders if name not in without and f"{place}/{name}" not in without]
        for entry in (Path(place, name) for name in names):
            try:
                found = entry.lstat()
            except FileNotFoundError:  # deleted during the walk
                continue
            if (key := (found.st_dev, found.st_ino)) not in seen and not entry.is_symlink() and entry.is_file():
                seen.add(key)
                yield entry


def files_containing(folder: Path, *needles: bytes, without: Collection[str] = ()) -> list[Path]:
    """Return the files that contain any of `needles`."""
    return [file for file in unique_files(folder, without=without) if _contains_any(file, needles)]


def _contains_any(file: Path, needles: tuple[bytes, ...]) -> bool:
    try:
        data = file.read_bytes()
    except OSError:  # deleted during the walk, or a namespace file
        return False
    return any(needle in data for needle in needles)
