"""Tests the copy of existing volumes into a new pool."""

import os
from pathlib import Path

import pytest

from worker.volumes.pool import creation
from worker.volumes.pool.layout import VolumePoolLayout


def test_pool_is_synced_after_the_copy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The originals are deleted next, so a power failure would lose whatever is not on disk."""
    layout = VolumePoolLayout(tmp_path)
    layout.new_mount_point.mkdir()
    (layout.mount_point / "db").mkdir(parents=True)
    (layout.mount_point / "db/rows").write_text("data")
    synced = []

    def record_sync(fd: int) -> None:
        assert os.path.samestat(os.fstat(fd), layout.new_mount_point.stat())
        synced.append((layout.new_mount_point / "db/rows").read_text())

    monkeypatch.setattr(creation, "syncfs", record_sync)
    creation._copy_volumes(layout)
    assert synced == ["data"]
