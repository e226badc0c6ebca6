"""Tests that a backup is reported as incomplete while the service that has an inner volume does not run."""

from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest

from common.errors import ShoalError
from common.model import Target
from common.model.shared import Mount
from common.settings import DaemonSettings
from worker.engine.container.container import SERVICE_LABEL, TASK_LABEL
from worker.host.events import EventBus
from worker.storage.backups import operations
from worker.storage.backups.operations import BackupOperations
from worker.storage.backups.restore_check import check_snapshots_restore
from worker.storage.backups.snapshots import BackupSnapshot
from worker.volumes.local import LocalVolumeStore


@pytest.fixture
async def volumes(tmp_path: Path) -> LocalVolumeStore:
    volumes = LocalVolumeStore(DaemonSettings(root=tmp_path), EventBus())
    await volumes.load_and_recover()
    await volumes.create("data")
    inner = await volumes.create("inner")
    Path(inner.mountpoint, "rows").touch()
    return volumes


def task(service: str, created: int, *, is_running: bool, has_inner_volume: bool = False) -> Mock:
    point = Mock(anonymous=True, destination="/pg/data")
    point.name = "inner"
    return Mock(
        labels={TASK_LABEL: f"{service}{created}", SERVICE_LABEL: service},
        running=is_running,
        record=Mock(created=created, mounts=[point] if has_inner_volume else []),
        host_config=Mock(mounts=[Mount(type="volume", source="data", target="/pg")]),
    )


@pytest.fixture(autouse=True)
def skip_restic(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(operations, "require_backup_tools", Mock())
    monkeypatch.setattr(BackupOperations, "_verify_repository", AsyncMock())


async def is_backup_incomplete(root: Path, volumes: LocalVolumeStore, tasks: list[Mock], *earlier: Any) -> bool:
    """Start a backup, and return whether its first message is the warning."""
    quiescer = Mock(find_writers=lambda _: tasks)
    backups = BackupOperations(
        DaemonSettings(root=root), EventBus(), volumes, quiescer, Mock(), lambda: "node", lambda: "cluster"
    )
    repository = Mock(list_snapshots=AsyncMock(return_value=[*earlier]))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(backups, "repository", lambda _: repository)
        messages = backups.back_up("data", Target(name="nas", repository="/nas", key="key"))
        first = await anext(messages)
        await messages.aclose()
    return "does not contain /pg/data" in first.get("warning", "")


@pytest.mark.parametrize("is_other_running", [True, False])
async def test_stopped_service_counts_next_to_another_service(
    tmp_path: Path, volumes: LocalVolumeStore, is_other_running: bool
) -> None:
    tasks = [task("db", 1, is_running=False, has_inner_volume=True), task("agent", 2, is_running=is_other_running)]
    assert await is_backup_incomplete(tmp_path, volumes, tasks)


async def test_replaced_task_does_not_count(tmp_path: Path, volumes: LocalVolumeStore) -> None:
    tasks = [task("db", 1, is_running=False, has_inner_volume=True), task("db", 2, is_running=True)]
    assert not await is_backup_incomplete(tmp_path, volumes, tasks)


@pytest.mark.parametrize(("is_same_lineage", "has_task"), [(True, False), (True, True), (False, False)])
async def test_volume_without_tasks_misses_what_its_last_backup_missed(
    tmp_path: Path, volumes: LocalVolumeStore, is_same_lineage: bool, has_task: bool
) -> None:
    lineage = volumes.ensure_identity("data").lineage if is_same_lineage else "other"
    time = datetime(2026, 1, 1, tzinfo=UTC)
    last = BackupSnapshot(id="a", volume="data", node="n", time=time, tags=["misses-/pg/data"], lineage=lineage)
    tasks = [task("db", 1, is_running=True)] if has_task else []
    standalone = Mock(labels={})
    assert await is_backup_incomplete(tmp_path, volumes, [*tasks, standalone], last) == (
        is_same_lineage and not has_task
    )


async def test_check_reports_that_an_incomplete_backup_was_restored(tmp_path: Path) -> None:
    time = datetime(2026, 1, 1, tzinfo=UTC)
    snapshot = BackupSnapshot(id="a", volume="data", node="n", time=time, tags=["misses-/pg/data"])
    repository = MagicMock(restore_size=AsyncMock(return_value=0))
    repository.extract.return_value.aclose = AsyncMock()
    with pytest.raises(ShoalError, match=r"(?s)1 of 1 backups failed the check.*was restored, but is incomplete"):
        async for _ in check_snapshots_restore(repository, [snapshot], tmp_path, use_reserve=True):
            pass
