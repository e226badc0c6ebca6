"""Tests how a volume is reported between the removal of its primary's node and its failover."""

from datetime import UTC, datetime

import pytest

from common.model import Node, VolumePlacement, VolumePlacementSpec, VolumeState
from manager.findings.volumes import loss_findings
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
