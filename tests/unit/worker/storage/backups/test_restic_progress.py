"""Tests which of restic's signs count as progress."""

import os
from pathlib import Path

import pytest

from worker.storage.backups import restic_progress
from worker.storage.backups.restic_progress import ResticProgress

STATUS = b'{"message_type":"status","seconds_elapsed":%d,"seconds_remaining":%d,"total_files":%d,"bytes_done":7}\n'
PRUNE = b"[0:%02d] 50.00%%  %d / 20 files deleted\n"


@pytest.mark.parametrize(
    ("lines", "transferred", "expected"),
    [
        pytest.param([STATUS % (second, 2 * second, 1) for second in range(1000)], 0, False, id="hung upload"),
        pytest.param([STATUS % (1, 1, 1), STATUS % (2, 2, 1)], 15_000, False, id="lock refresh"),
        pytest.param([STATUS % (1, 1, 1), STATUS % (2, 2, 1)], 100_000, True, id="slow upload"),
        pytest.param([STATUS % (1, 1, 1), STATUS % (2, 2, 2)], 0, True, id="scan"),
        pytest.param([PRUNE % (1, 10), PRUNE % (2, 10)], 0, False, id="hung prune"),
        pytest.param([PRUNE % (1, 10), PRUNE % (2, 11)], 0, True, id="slow prune"),
    ],
)
def test_progress(lines: list[bytes], transferred: int, expected: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    progress = ResticProgress(1)
    monkeypatch.setattr(restic_progress, "read_transferred_bytes", lambda pid: len(lines[0]))
    progress.observe_line(lines[0])
    assert progress.has_advanced()

    monkeypatch.setattr(restic_progress, "read_transferred_bytes", lambda pid: sum(map(len, lines)) + transferred)
    for line in lines[1:]:
        progress.observe_line(line)
    assert progress.has_advanced() is expected


def test_pack_counts_as_sent_once_it_is_closed_and_not_when_it_is_unlinked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    size = 1000
    monkeypatch.setattr(restic_progress, "read_written_bytes", lambda pid: 3 * size)
    progress = ResticProgress(os.getpid())
    first = tmp_path / "restic-temp-pack-1"
    second = tmp_path / "restic-temp-pack-2"
    first.write_bytes(bytes(size))
    second.write_bytes(bytes(size))

    with second.open("rb"):
        with first.open("rb"):
            assert progress.measure_sent_share() == 0
            first.unlink()
            assert progress.measure_sent_share() == 0
        assert progress.measure_sent_share() == 0.5
