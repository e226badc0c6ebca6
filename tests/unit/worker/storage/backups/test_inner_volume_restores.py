"""Tests whether a restored volume includes the images' VOLUMEs below its mounts."""

from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import Mock

import pytest

from common.compose.names import STACK_LABEL
from common.settings import DaemonSettings
from worker.engine.container.container import SERVICE_NAME_LABEL
from worker.engine.spec.mounts import MOUNT_PATH_LABEL
from worker.host.events import EventBus
from worker.storage.backups.missed_paths import restores_with_inner_volumes
from worker.storage.backups.snapshots import INNER_VOLUMES_TAG, BackupSnapshot
from worker.volumes.base import INNER_VOLUMES_LABEL
from worker.volumes.local import LocalVolumeStore


@pytest.mark.parametrize(
    ("tag", "was_including", "inner_volume_owner", "has_task", "expected"),
    [
        (INNER_VOLUMES_TAG, False, "shop_db", True, True),
        ("misses-/pg/data", True, "shop_db", True, False),
        ("misses-/pg/data", True, "shop_db", False, False),
        ("misses-/pg/data", True, "", True, True),
        ("misses-/pg/data", True, "shop_reports", True, True),
        ("misses-/pg/data", True, "blog_db", True, True),
        ("misses-/pg/data", True, "blog_db", False, True),
        ("epoch-1", True, "shop_db", True, True),
        ("epoch-1", False, "", True, False),
    ],
)
async def test_restore_keeps_the_decision_unless_it_would_hide_the_missing_data(
    tmp_path: Path, tag: str, was_including: bool, inner_volume_owner: str, has_task: bool, expected: bool
) -> None:
    volumes = LocalVolumeStore(DaemonSettings(root=tmp_path), EventBus())
    await volumes.load_and_recover()
    decision = {INNER_VOLUMES_LABEL: ""} if was_including else {}
    await volumes.create("db", labels={STACK_LABEL: "shop", **decision})
    if inner_volume_owner:
        owner = {STACK_LABEL: inner_volume_owner.partition("_")[0], SERVICE_NAME_LABEL: inner_volume_owner}
        await volumes.create("", labels={MOUNT_PATH_LABEL: "/pg/data", **owner})
    writers = [Mock(labels={SERVICE_NAME_LABEL: "shop_db"})] if has_task else []

    snapshot = BackupSnapshot(id="a", volume="db", node="n", time=datetime(2026, 1, 1, tzinfo=UTC), tags=[tag])
    assert restores_with_inner_volumes(volumes, snapshot, "db", lambda _: writers) == expected
