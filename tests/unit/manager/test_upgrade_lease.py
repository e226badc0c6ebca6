"""Tests the expiry of the upgrade lease, and what `doctor` reports about it."""

from datetime import UTC, datetime, timedelta

import pytest

from common.model import SECOND, Cluster, ClusterSpec
from common.model.node import DispatcherConfig
from common.upgrade_lease import HEARTBEAT_LABEL, LEASE_DURATION, LEASE_LABEL, UpgradeLease
from manager.findings.advice import check_upgrade
from manager.loops.base import Requeue
from manager.loops.cluster.upgrade_lease import UpgradeLeaseLoop
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store

NOW = datetime(2026, 1, 1, tzinfo=UTC)


async def reconcile_and_check(lease_labels: dict[str, str]) -> tuple[list, str]:
    labels = {"team": "ops", HEARTBEAT_LABEL: str(7 * SECOND), **lease_labels}
    spec = ClusterSpec(labels=labels, dispatcher=DispatcherConfig(heartbeat_period=420 * SECOND))
    async with open_store(InMemoryConsensusLog(), lambda: NOW) as store:
        await store.commit([PutObject(Cluster(id="c", spec=spec))])
        [finding] = check_upgrade(store.view())
        return UpgradeLeaseLoop().reconcile(store.view(), "c"), finding.text


async def test_active_lease_is_reported_and_checked_again_when_it_expires() -> None:
    changes, text = await reconcile_and_check({LEASE_LABEL: UpgradeLease("laptop", NOW).encode()})
    assert changes == [Requeue("c", NOW + LEASE_DURATION)]
    assert "is running from laptop" in text


@pytest.mark.parametrize(
    "lease",
    [
        UpgradeLease("dead", NOW - LEASE_DURATION).encode(),
        UpgradeLease("ahead", NOW + timedelta(days=1)).encode(),
        "2026-01-01 x",
        "junk",
    ],
)
async def test_expired_or_invalid_lease_restores_the_heartbeat_period(lease: str) -> None:
    [change], _ = await reconcile_and_check({LEASE_LABEL: lease})
    assert change.object.spec.labels == {"team": "ops"}
    assert change.object.spec.dispatcher.heartbeat_period == 7 * SECOND


async def test_upgrade_by_a_client_without_leases_is_only_reported() -> None:
    changes, text = await reconcile_and_check({})
    assert changes == []
    assert "has not finished, so failed nodes are detected only after 420 seconds" in text
