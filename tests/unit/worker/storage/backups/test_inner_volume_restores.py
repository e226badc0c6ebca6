"""Tests whether a restored volume includes the images' VOLUMEs below its mounts."""

from datetime import UTC, datetime
from pathlib import Path

import pytest

from common.settings import DaemonSettings
from worker.engine.spec.mounts import MOUNT_PATH_LABEL
from worker.host.events import EventBus
from worker.storage.backups.missed_paths import restores_with_inner_volumes
from worker.storage.backups.snapshots import INNER_VOLUMES_TAG, BackupSnapshot
from worker.volumes.base import INNER_VOLUMES_LABEL
from worker.volumes.local import LocalVolumeStore


@pytest.mark.parametrize(
    ("tag", "was_including", "has_inner_volume", "expected"),
    [
        (INNER_VOLUMES_TAG, False, True, True),
        ("misses-/pg/data", True, True, False),
        ("misses-/pg/data", True, False, True),
        ("epoch-1", True, True, True),
        ("epoch-1", False, False, False),
    ],
)
async def test_restore_keeps_the_decision_unless_it_would_hide_the_missing_data(
    tmp_path: Path, tag: str, was_including: bool, has_inner_volume: bool, expected: bool
) -> None:
    volumes = LocalVolumeStore(DaemonSettings(root=tmp_path), EventBus())
    await volumes.load_and_recover()
    await volumes.create("db", labels={INNER_VOLUMES_LABEL: ""} if was_including else {})
    if has_inner_volume:
        await volumes.create("", labels={MOUNT_PATH_LABEL: "/pg/data"})

    snapshot = BackupSnapshot(id="a", volume="db", node="n", time=datetime(2026, 1, 1, tzinfo=UTC), tags=[tag])
    assert restores_with_inner_volumes(volumes, snapshot, "db") == expected
