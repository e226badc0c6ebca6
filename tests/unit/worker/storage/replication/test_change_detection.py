"""Tests how the kernel's extent maps and fanotify events are interpreted. A change that is missed is never replicated."""

import os
import struct
from contextlib import closing
from io import FileIO
from pathlib import Path

import pytest

from worker.storage.replication import change_tracker
from worker.storage.replication.extents import EXTENT_UNWRITTEN, FIEMAP_EXTENT, compare_extent_maps

Extent = tuple[int, int, int, int]  # offset, address, length, flags
DELAYED_ALLOCATION = 0x4
OVERFLOW_EVENT = struct.pack("=IBBHQii", 24, 3, 0, 24, 0x4000, -1, 0)  # struct fanotify_event_metadata


def pack_extents(extents: list[Extent]) -> bytes:
    return b"".join(FIEMAP_EXTENT.pack(*extent) for extent in extents)


@pytest.mark.parametrize(
    ("extents", "changed"),
    [
        pytest.param([(0, 100, 30, 0)], [], id="same"),
        pytest.param([(0, 100, 10, 0), (10, 110, 20, 0)], [], id="split"),
        pytest.param([(0, 500, 30, 0)], [(0, 30)], id="rewritten"),
        pytest.param([(0, 100, 10, 0), (10, 500, 10, 0), (20, 120, 10, 0)], [(10, 20)], id="partly rewritten"),
        pytest.param([(10, 110, 20, 0)], [(0, 10)], id="hole"),
        pytest.param([(0, 100, 30, EXTENT_UNWRITTEN)], [(0, 30)], id="zeroed"),
        pytest.param([(0, 100, 30, DELAYED_ALLOCATION)], [(0, 30)], id="unknown address"),
    ],
)
def test_only_ranges_at_the_same_address_are_unchanged(extents: list[Extent], changed: list[tuple[int, int]]) -> None:
    clone = pack_extents([(0, 100, 30, 0)])
    assert sorted({*compare_extent_maps(pack_extents(extents), clone)}) == changed


def test_queue_overflow_forces_a_full_walk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    reader, writer = os.pipe2(os.O_NONBLOCK)
    monkeypatch.setattr(change_tracker, "_mark_filesystem", lambda _: FileIO(os.dup(reader)))
    with FileIO(reader), FileIO(writer, "w") as queue, closing(change_tracker.VolumeChangeTracker()) as tracker:
        tracker.take_changes(tmp_path, [])
        tracker.confirm()
        assert tracker.take_changes(tmp_path, []) is not None
        tracker.confirm()

        queue.write(OVERFLOW_EVENT)
        assert tracker.take_changes(tmp_path, []) is None
