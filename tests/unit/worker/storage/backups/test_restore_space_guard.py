"""Tests when a restore into a pool file may allocate whole files in advance."""

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from worker.storage.backups import restore_space
from worker.storage.backups.restore_space import RestoreSpaceGuard

GIB = 1 << 30


def make_disk(free_gib: int) -> os.statvfs_result:
    return os.statvfs_result((GIB, GIB, 100, free_gib, free_gib, 0, 0, 0, 0, 255))


@pytest.mark.parametrize(("size_gib", "can_preallocate"), [(5, True), (15, False)])
def test_preallocation_needs_space_that_the_pool_already_has(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size_gib: int, can_preallocate: bool
) -> None:
    monkeypatch.setattr(restore_space, "find_enclosing_pool_file", lambda _: SimpleNamespace(mount_point=tmp_path))
    monkeypatch.setattr(restore_space, "measure_filesystem", lambda _: make_disk(20))  # once it has grown
    monkeypatch.setattr(restore_space, "os", SimpleNamespace(statvfs=lambda _: make_disk(10)))

    guard = RestoreSpaceGuard(tmp_path, size_gib * GIB, use_reserve=False)
    assert (guard.describe_shortage("the backup"), guard.can_preallocate()) == ("", can_preallocate)
