"""Tests building EROFS images from layers: the cost per directory and the size limit."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from worker.images.erofs.image import write_erofs_image
from worker.images.erofs.tree import DirectoryInode, InodeTree
from worker.images.tar.extractor import TarExtractOptions
from worker.images.tar.tarformat import DIRECTORY, FILE, TarEntry, encode_tar_header, end_of_archive


class _NonIterableDirectories(dict[str, DirectoryInode]):
    def __iter__(self) -> Iterator[str]:
        raise AssertionError("adding a directory must not iterate over the existing ones")


def _entry(name: str, kind: bytes) -> TarEntry:
    return TarEntry(
        name=name, type=kind, mode=0o755, uid=0, gid=0, mtime=0.0, size=0, link="", major=0, minor=0, xattrs={}
    )


def test_adding_a_directory_does_not_scan_existing_ones() -> None:
    tree = InodeTree(TarExtractOptions())
    tree._directory_cache = _NonIterableDirectories()
    for number in range(3):
        tree.add(_entry(f"modules/{number}", DIRECTORY), 0)
        tree.add(_entry(f"modules/{number}/index", FILE), 0)
    assert tree.entries == 6


def test_trailing_data_counts_toward_the_size_limit(tmp_path: Path) -> None:
    bomb = [encode_tar_header(_entry("small", FILE)) + end_of_archive(), *[b"bomb" * 2000] * 100]
    assert write_erofs_image(iter(bomb), tmp_path / "image", TarExtractOptions()).entries == 1
    with pytest.raises(OSError, match="not enough free space"):
        write_erofs_image(iter(bomb), tmp_path / "another", TarExtractOptions(max_bytes=100_000))
