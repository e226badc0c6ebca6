"""Where a text lies in files: secrets that must be nowhere, and such that must be somewhere."""

import os
from collections.abc import Collection, Iterator
from pathlib import Path


def unique_files(folder: Path, *, without: Collection[str] = ()) -> Iterator[Path]:
    """Each file below the folder once: the busybox image has one under four hundred names. `without`: folders by name or path."""
    seen = set()
    for place, folders, names in os.walk(folder):
        folders[:] = [name for name in folders if name not in without and f"{place}/{name}" not in without]
        for entry in (Path(place, name) for name in names):
            try:
                found = entry.lstat()
            except FileNotFoundError:  # it went meanwhile
                continue
            if (key := (found.st_dev, found.st_ino)) not in seen and not entry.is_symlink() and entry.is_file():
                seen.add(key)
                yield entry


def files_containing(folder: Path, *needles: bytes, without: Collection[str] = ()) -> list[Path]:
    """The files with one of these in them."""
    return [file for file in unique_files(folder, without=without) if _contains_any(file, needles)]


def _contains_any(file: Path, needles: tuple[bytes, ...]) -> bool:
    try:
        data = file.read_bytes()
    except OSError:  # it went meanwhile, or is a namespace
        return False
    return any(needle in data for needle in needles)
