"""Tests when a scan reads a file again."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from common.fs.scan_cache import MAX_CACHE_FILES, MIN_BYTES, ScanCache

STATUS = {"st_size": MIN_BYTES, "st_mtime_ns": 1, "st_ctime_ns": 1, "st_ino": 1, "st_mode": 1}


def scan(directory: Path, content: str, name: str = "scan", **changes: int) -> str:
    cache = ScanCache(str(directory), name, lambda *_: content)
    status: Any = SimpleNamespace(**STATUS | changes)
    [result] = cache.get_all("/site", ["file"], [status])
    cache.save()
    return result


@pytest.mark.parametrize("field", STATUS)
def test_file_is_read_again_only_if_its_status_differs(tmp_path: Path, field: str) -> None:
    scan(tmp_path, "old")
    assert scan(tmp_path, "new") == "old"
    assert scan(tmp_path, "new", "scan", **{field: 2}) == "new"


def test_file_that_could_change_within_its_timestamp_is_not_cached(tmp_path: Path) -> None:
    scan(tmp_path, "old", st_ctime_ns=1 << 63)
    assert scan(tmp_path, "new", st_ctime_ns=1 << 63) == "new"


def test_damaged_or_unwritable_cache_is_ignored(tmp_path: Path) -> None:
    scan(tmp_path, "old")
    [path] = tmp_path.iterdir()
    path.write_bytes(path.read_bytes().replace(b"old", b"bad"))
    assert scan(tmp_path, "new") == "new"
    assert scan(path, "newer") == "newer"


def test_change_in_a_directory_reads_only_the_changed_files(tmp_path: Path) -> None:
    def find_read_files(directories: dict[str, dict[str, int]]) -> list[str]:
        read = []
        cache = ScanCache(str(tmp_path), "scan", lambda path, _: read.append(path) or path)
        for parent, mtimes in directories.items():
            statuses: Any = [SimpleNamespace(**STATUS | {"st_mtime_ns": mtime}) for mtime in mtimes.values()]
            assert cache.get_all(parent, [*mtimes], statuses) == [f"{parent}/{name}" for name in mtimes]
        cache.save()
        return read

    find_read_files({"/a": {"x": 1, "y": 1}, "/b": {"x": 1, "y": 1}})
    assert find_read_files({"/a": {"x": 1, "y": 2}, "/b": {"x": 1, "y": 1}}) == ["/a/y"]
    assert find_read_files({"/a": {"y": 2, "x": 1}, "/b": {"x": 1, "z": 1}}) == ["/b/z"]


def test_number_of_caches_is_limited(tmp_path: Path) -> None:
    for number in range(MAX_CACHE_FILES + 2):
        scan(tmp_path, "content", str(number))
    assert len([*tmp_path.iterdir()]) == MAX_CACHE_FILES
