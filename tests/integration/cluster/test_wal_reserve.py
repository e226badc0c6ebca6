"""Tests that the write-ahead log accepts records on a disk with no free block."""

from contextlib import closing
from pathlib import Path

import pytest

from manager.store.raft.core import HardState, RaftEntry, RaftEntryKind
from manager.store.raft.encryption import RaftLogKeyring
from manager.store.raft.wal import SEGMENT_SIZE, Wal, WalRecord
from tests.harness.filesystems import MIB, fill_filesystem, mounted_filesystem


def record(index: int, size: int) -> WalRecord:
    return WalRecord(HardState(), [RaftEntry(index=index, term=1, kind=RaftEntryKind.DATA, data=b"x" * size)])


@pytest.mark.parametrize("kind", ["ext4", "xfs"])
def test_log_grows_on_a_full_disk_across_restarts_and_past_the_segment_size(tmp_path: Path, kind: str) -> None:
    with mounted_filesystem(tmp_path, kind) as disk:
        for count, size in enumerate([SEGMENT_SIZE - MIB, MIB, MIB, MIB]):
            with closing(Wal(disk / "wal", RaftLogKeyring())) as wal:
                assert len([*wal.read_all()]) == count
                wal.append(record(count + 1, size))
                fill_filesystem(disk / "filler")
                assert not wal.should_roll
