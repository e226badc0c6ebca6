"""Tests how a loss is reported, and that the advice never loses more data."""

from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from common.model import EPOCH, Node, NodeStatus, VolumePlacement, VolumePlacementSpec, VolumeState
from manager.api.backups.backup_targets import promote_restored_volume
from manager.findings.volumes import loss_findings
from manager.state.volumes.chosen_data import switch_to_chosen_data
from manager.state.volumes.volume_losses import record_volume_loss
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store

NOW = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize(("replica", "is_lost"), [("survivor", False), ("also removed", True)])
async def test_restore_is_advised_only_if_no_replica_is_left(replica: str, is_lost: bool) -> None:
    states = {replica: VolumeState(taken_at=NOW)}
    placement = VolumePlacement(
        id="v", spec=VolumePlacementSpec(name="db"), primary="removed", replicas=[replica], states=states
    )
    async with open_store(InMemoryConsensusLog(), lambda: NOW) as store:
        await store.commit([PutObject(Node(id="survivor"))])
        [finding] = loss_findings(store.view(), record_volume_loss(store.view(), placement, "its node was removed"))
    assert ("lost its data" in finding.text) == is_lost
    assert ("shoal volume restore" in finding.remedy) == is_lost


@pytest.mark.parametrize(
    ("replica_age", "backup_age", "from_backup", "command"),
    [
        (1, 360, False, ""),
        (4, 1, False, ""),  # the backup may have read that replica
        (360, 360, True, ""),
        (360, 1, True, ""),  # the user chose an earlier backup
        (360, 60, False, "`shoal volume restore db --in-place --at 2026-01-01T00:00:00Z`"),
        (None, 360, False, "`shoal volume restore db --in-place --at 2026-01-01T00:00:00Z`"),
    ],
)
async def test_backup_is_advised_only_if_it_is_newer_than_the_data(
    replica_age: int | None, backup_age: int, from_backup: bool, command: str
) -> None:
    backed_up_at = NOW - timedelta(minutes=backup_age)
    taken_at = EPOCH if replica_age is None else NOW - timedelta(minutes=replica_age)
    before = VolumePlacement(id="v", spec=VolumePlacementSpec(name="db"), primary="lost", backed_up_at=backed_up_at)
    async with open_store(InMemoryConsensusLog(), lambda: NOW) as store:

        def read_remedy() -> str:
            (stored,) = store.view().all(VolumePlacement)
            (finding,) = loss_findings(store.view(), stored)
            return finding.remedy

        (loss,) = record_volume_loss(store.view(), before, "its node was removed", taken_at).losses
        losses = [replace(loss, from_backup=from_backup)]
        after = replace(before, primary="new", epoch=2, losses=losses, backed_up_at=NOW + timedelta(hours=1))
        await store.commit([PutObject(Node(id="new", status=NodeStatus(state="ready"))), PutObject(after)])
        assert command in read_remedy()
        assert ("restore" in read_remedy()) == bool(command)

        await store.commit(promote_restored_volume(store.view(), "db", "new"))
        assert read_remedy() == "accept the loss with `shoal volume ack db`"


@pytest.mark.parametrize("empty", [True, False])
async def test_backup_is_advised_after_a_choice_only_if_the_volume_started_empty(empty: bool) -> None:
    node = Node(id="chosen", status=NodeStatus(state="ready"))
    before = VolumePlacement(id="v", spec=VolumePlacementSpec(name="db"), primary="removed", lineage="a1")
    async with open_store(InMemoryConsensusLog(), lambda: NOW) as store:
        await store.commit([PutObject(node)])
        [finding] = loss_findings(store.view(), switch_to_chosen_data(store.view(), before, node, empty=empty))
    assert ("shoal volume restore" in finding.remedy) == empty
