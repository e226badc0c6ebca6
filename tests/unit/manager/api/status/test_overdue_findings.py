"""Tests the rule that reports overdue duties. test_findings_agreement.py checks that all reports show its findings."""

from datetime import UTC, datetime, timedelta

import pytest

from common.model import EPOCH, SECOND, BackupSchedule, Node, Task, VolumePlacement, VolumeState
from common.model.duty import Duty, OverdueDuty
from common.model.node import ManagerStatus
from manager.store.base import PutObject, StoredObject
from tests.harness.fault_injection import Shop, changed
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.finding_reports import healthy_shop, read_status  # noqa: F401

HOUR = timedelta(hours=1)
LAST_SUCCESS = datetime(2020, 1, 2, 3, 4, tzinfo=UTC)


def overdue(duty: Duty, subject: str = "", *, is_stuck: bool = False) -> list[OverdueDuty]:
    name = duty.value.name
    return [OverdueDuty(duty=name, subject=subject, last_success_at=LAST_SUCCESS, cause="it hangs", is_stuck=is_stuck)]


async def report(manager: Api, *objects: StoredObject, **query: str) -> list[str]:
    await manager.store.commit([PutObject(each) for each in objects])
    return [text for _, text, _ in await read_status(manager, **query)]


@pytest.mark.parametrize(
    ("is_stuck", "age", "duration", "is_reported"),
    [
        (True, 3 * HOUR, 2 * HOUR, True),
        (False, 3 * HOUR, 2 * HOUR, False),
        (True, 1.5 * HOUR, 1.25 * HOUR, False),
        (True, 100 * HOUR, HOUR / 6, False),
    ],
    ids=["no progress", "slow", "recent backup", "hook after a long shutdown"],
)
async def test_running_backup_is_overdue_only_without_progress(
    manager: Api, is_stuck: bool, age: timedelta, duration: timedelta, is_reported: bool
) -> None:
    shop = Shop(manager.store.view())
    state = VolumeState(epoch=1, backed_up_at=shop.now - age, backup_started_at=shop.now - duration)
    placement = shop.primary_state(state, spec__backup=BackupSchedule(to="s3", every=3600 * SECOND))
    duties = overdue(Duty.VOLUME_BACKUP, "shop_data", is_stuck=True) if is_stuck else []
    primary = changed(shop.view.get(Node, shop.only(VolumePlacement).primary), description__overdue_duties=duties)

    expected = (
        "volume shop_data has no current backup: the scheduled backup is overdue, and it hangs "
        f"(last success: {state.backed_up_at:%Y-%m-%d %H:%M} UTC)"
    )
    assert await report(manager, placement, primary, stack="shop") == [expected] * is_reported


async def test_error_of_a_sync_does_not_hide_failing_backups(manager: Api) -> None:
    shop = Shop(manager.store.view())
    state = VolumeState(epoch=1, backed_up_at=shop.now, error="a replica is unreachable")
    placement = shop.primary_state(state, spec__backup=BackupSchedule(to="s3", every=3600 * SECOND))
    duties = overdue(Duty.VOLUME_BACKUP, "shop_data")
    primary = changed(shop.view.get(Node, shop.only(VolumePlacement).primary), description__overdue_duties=duties)

    [text] = await report(manager, placement, primary, stack="shop")
    assert text.startswith("volume shop_data has no current backup: backup: it hangs (last success: ")


async def test_health_probes_are_reported_in_their_project_but_cleanup_is_not(manager: Api) -> None:
    shop = Shop(manager.store.view())
    duties = [*overdue(Duty.HEALTH_PROBE, shop.only(Task).id), *overdue(Duty.IMAGE_CLEANUP)]
    [text] = await report(manager, shop.node(description__overdue_duties=duties), stack="shop")
    assert text.endswith(
        "the health probe of service shop_web is overdue on this node: it hangs (last success: 2020-01-02 03:04 UTC)"
    )
    assert len(await report(manager)) == 2


@pytest.mark.parametrize("is_leader", [True, False])
async def test_duties_of_a_former_leader_are_ignored(manager: Api, is_leader: bool) -> None:
    status = ManagerStatus(leader=is_leader, reachability="reachable")
    duties = overdue(Duty.CLUSTER_MAINTENANCE, "autoscaler")
    node = Shop(manager.store.view()).node(manager_status=status, overdue_leader_duties=duties)
    assert len(await report(manager, node)) == is_leader


@pytest.mark.parametrize("is_stuck", [True, False])
async def test_failure_that_has_its_own_finding_is_not_repeated(manager: Api, is_stuck: bool) -> None:
    duties = overdue(Duty.BACKUP_RETENTION, "shop_data", is_stuck=is_stuck)
    assert len(await report(manager, Shop(manager.store.view()).node(description__overdue_duties=duties))) == is_stuck


async def test_repository_sync_keeps_its_released_text(manager: Api) -> None:
    duties = [changed(each, last_success_at=EPOCH) for each in overdue(Duty.REPOSITORY_SYNC, "spare")]
    [text] = await report(manager, Shop(manager.store.view()).node(description__overdue_duties=duties))
    assert "failed to sync backup target spare between its nodes or to remove expired backups: it hangs" in text


async def test_overdue_backup_names_the_volume_that_it_waits_for(manager: Api) -> None:
    shop = Shop(manager.store.view())
    state = VolumeState(epoch=1, backed_up_at=shop.now - 3 * HOUR, backup_waits_for="shop_media")
    placement = shop.primary_state(state, spec__backup=BackupSchedule(to="s3", every=3600 * SECOND))

    (text,) = await report(manager, placement, stack="shop")
    assert "is overdue, and it waits for the backup of volume shop_media" in text
