"""Tests the record of the nodes that may have a volume's backups in a directory."""

from datetime import UTC, datetime

from msgspec.structs import replace

from common.model import EPOCH, BackupSchedule, VolumePlacement, VolumePlacementSpec, VolumeState
from manager.state.backups.backup_holders import MAX_RECORDED_PRIMARIES, list_backup_holders, update_backups_by_node

NOON = datetime(2026, 5, 1, 12, tzinfo=UTC)
PLACEMENT = VolumePlacement(id="data", spec=VolumePlacementSpec(name="data", backup=BackupSchedule(to="local")))


def report(placement: VolumePlacement, primary: str, backed_up_at: datetime = EPOCH) -> VolumePlacement:
    placement = replace(placement, primary=primary, states={primary: VolumeState(epoch=1, backed_up_at=backed_up_at)})
    return replace(placement, backups_by_node=update_backups_by_node(placement))


def test_last_backup_of_a_former_primary_counts_only_for_the_scheduled_target() -> None:
    restarted = report(report(PLACEMENT, "a", NOON), "a")
    moved = replace(report(restarted, "b"), replicas=["c"])

    assert list_backup_holders(moved, "local") == {"a": NOON, "b": EPOCH, "c": EPOCH}
    assert list_backup_holders(moved, "other") == dict.fromkeys("abc", EPOCH)


def test_only_the_latest_primaries_are_recorded() -> None:
    placement = PLACEMENT
    for number in range(MAX_RECORDED_PRIMARIES + 1):
        placement = report(placement, str(number))
    assert [*placement.backups_by_node] == [str(number + 1) for number in range(MAX_RECORDED_PRIMARIES)]
