"""Tests backup targets: their names and keys, and which snapshot a restore selects."""

from datetime import UTC, datetime
from pathlib import Path

import pytest
from msgspec.structs import replace

from common.errors import Conflict, Forbidden, InvalidArgument, NotFound, ShoalError, Unavailable
from common.model import Target
from worker.storage.backups.operations import BackupSnapshot, select_backup_snapshot
from worker.storage.backups.restic import translate_restic_error
from worker.storage.backups.subprocesses import require_backup_tools
from worker.storage.backups.targets import BackupTargetStore


def test_named_target_inherits_key_of_known_repository(tmp_path: Path) -> None:
    targets = BackupTargetStore(tmp_path / "backups")
    targets.save(Target(name="/mnt/b", repository="/mnt/b", key="k", initialized=True))
    targets.add(Target(name="disk", repository="/mnt/b", environment={"A": "b"}))
    expected = Target(name="disk", repository="/mnt/b", environment={"A": "b"}, key="k", initialized=True)
    assert targets.list() == [expected]
    assert targets.find("disk") == targets.find("/mnt/b") == expected
    assert (tmp_path / "backups/targets.json").stat().st_mode & 0o777 == 0o600
    with pytest.raises(Conflict):
        targets.add(Target(name="disk", repository="/mnt/c"))
    targets.remove("disk")
    with pytest.raises(NotFound):
        targets.find("disk")


def test_missing_restic_and_rsync_are_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(Unavailable, match="volume backups require restic and rsync on this node: install"):
        require_backup_tools("restic", "rsync")


@pytest.mark.parametrize("location", ["./here/b", "/volumes/b", "s3:", "-x:y"])
def test_invalid_repository_locations_are_rejected(tmp_path: Path, location: str) -> None:
    with pytest.raises(InvalidArgument):
        BackupTargetStore(tmp_path).add(Target(name="a", repository=location))


def test_secrets_of_cluster_targets_are_not_written_to_disk(tmp_path: Path) -> None:
    targets = BackupTargetStore(tmp_path / "backups")
    offsite = Target(name="offsite", repository="rest:http://me:hush@nas/", environment={"A": "hush"}, key="hush")
    targets.assigned = {"offsite": offsite}
    target = targets.find("offsite")
    assert (target.key, target.shared, target.initialized) == ("hush", True, False)
    targets.save(replace(target, initialized=True))
    assert targets.find("offsite").initialized
    assert all(b"hush" not in file.read_bytes() for file in (tmp_path / "backups").iterdir())
    targets.assigned = {}
    with pytest.raises(NotFound):
        targets.find("offsite")


def snapshot(node: str, hour: int, *tags: str) -> BackupSnapshot:
    time = datetime(2026, 5, 1, hour, tzinfo=UTC)
    return BackupSnapshot(id=f"{node}{hour}", volume="data", node=node, time=time, tags=[*tags])


@pytest.mark.parametrize(
    ("local_node", "node", "hour", "id"),
    [("a", "", None, "a3"), ("a", "b", None, "b4"), ("a", "", 2, "a1"), ("c", "a", 2, "a1")],
)
def test_restore_selects_newest_matching_snapshot(local_node: str, node: str, hour: int | None, id: str) -> None:
    snapshots = [snapshot("a", 1), snapshot("b", 2), snapshot("a", 3), snapshot("b", 4)]
    latest = None if hour is None else datetime(2026, 5, 1, hour, tzinfo=UTC)
    assert (
        select_backup_snapshot(snapshots, "data", own_origins=[local_node, "cluster-1"], node=node, latest=latest).id
        == id
    )


def test_scheduled_backups_from_different_primaries_form_one_series() -> None:
    snapshots = [snapshot("a", 1), snapshot("a", 2, "cluster-1"), snapshot("b", 3, "cluster-1"), snapshot("c", 4)]
    assert select_backup_snapshot(snapshots, "data", own_origins=["a", "cluster-1"], node="", latest=None).id == "b3"
    assert (
        select_backup_snapshot(snapshots[1:3], "data", own_origins=["new", "cluster-2"], node="", latest=None).id
        == "b3"
    )


def test_restore_fails_if_node_is_ambiguous_or_no_snapshot_is_old_enough() -> None:
    with pytest.raises(Conflict, match=r"several nodes \(a, b\): choose one with --from-node"):
        select_backup_snapshot([snapshot("a", 1), snapshot("b", 2)], "data", own_origins=["c"], node="", latest=None)
    with pytest.raises(NotFound, match="the oldest was taken at 2026-05-01T01:00:00Z"):
        select_backup_snapshot(
            [snapshot("a", 1)], "data", own_origins=["a"], node="", latest=datetime(2026, 4, 1, tzinfo=UTC)
        )


@pytest.mark.parametrize(
    ("code", "stderr", "kind"),
    [
        (1, "Fatal: wrong password or no key found", Forbidden),
        (12, "Fatal: something new", Forbidden),
        (10, "Fatal: repository does not exist", NotFound),
        (1, "unable to open config file\nIs there a repository at the following location?\n/b", NotFound),
        (11, "", Conflict),
        (1, "Fatal: all else", ShoalError),
    ],
)
def test_restic_failures_map_to_error_types(code: int, stderr: str, kind: type[ShoalError]) -> None:
    error = translate_restic_error(code, stderr, "/b")
    assert type(error) is kind
    assert "/b" in error.message
