"""The first off-site target schedules cluster backups, with a passphrase that is part of its key and never reaches a worker."""

from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from common.backup_keys import BackupKey, parse_backup_key
from common.model import SECOND, BackupSchedule, Cluster, ClusterBackupPlan, VolumePlacement, VolumePlacementSpec
from common.model.cluster_backups import CLUSTER_BACKUP_PASSPHRASE_CONTEXT
from common.protocol.backup_api import BACKUP_SITE_PATH, TARGETS_PATH
from common.protocol.cluster_recovery import BACKUP_SCHEDULE_PATH
from manager.api.status.status import PATH as STATUS_PATH
from manager.dispatcher.backup_targets import backup_target_for_node
from manager.store.base import PutObject
from tests.unit.manager.api.api import Api

DAY = 86400 * SECOND
KEY = "password:cluster:hush"
OFFSITE = {"name": "offsite", "repository": "s3:https://s3.invalid/backups", "key": KEY}
DAILY = {"Schedule": {"To": "offsite", "Every": DAY}}


def read_cluster(manager: Api) -> Cluster:
    (cluster,) = manager.store.view().all(Cluster)
    return cluster


def read_passphrase(manager: Api) -> str:
    plan = read_cluster(manager).backup_plan
    assert plan is not None
    return manager.vault.unseal(CLUSTER_BACKUP_PASSPHRASE_CONTEXT, plan.passphrase).decode()


async def read_key(manager: Api) -> Any:
    return (await manager.post(BACKUP_SITE_PATH, {"target": "offsite"}))["user_key"]


async def list_remedies(manager: Api) -> list[str]:
    return [notice["Remedy"] for notice in (await manager.get(STATUS_PATH))["Notices"]]


@pytest.mark.parametrize(
    ("text", "key"),
    [
        (f"{KEY}\n", BackupKey("password", "hush")),
        ("a:b c :cluster:hush", BackupKey("a:b c ", "hush")),
        ("password ", BackupKey("password ")),
        ("password:cluster:", BackupKey("password:cluster:")),
    ],
)
def test_key_is_split_only_if_it_has_both_parts(text: str, key: BackupKey) -> None:
    assert parse_backup_key(text) == key


async def test_first_off_site_target_schedules_daily_backups(manager: Api) -> None:
    await manager.post(TARGETS_PATH, OFFSITE | {"name": "disk", "repository": "/backups"})
    assert (read_cluster(manager).backup_plan, await list_remedies(manager)) == (None, [])

    assert "every day" in await manager.post(TARGETS_PATH, OFFSITE)
    assert await manager.post(TARGETS_PATH, OFFSITE | {"name": "second"}) == ""
    response = await manager.get(BACKUP_SCHEDULE_PATH)
    schedule = BackupSchedule(to="offsite", every=DAY, keep={"daily": 60, "weekly": 26, "monthly": 60})
    assert msgspec.convert(response["Schedule"], BackupSchedule) == schedule
    assert (read_passphrase(manager), response["HasPassphrase"], await read_key(manager)) == ("hush", False, KEY)
    assert await list_remedies(manager) == []


async def test_workers_receive_only_the_password(manager: Api) -> None:
    await manager.post(TARGETS_PATH, OFFSITE)
    spec = VolumePlacementSpec(name="data", backup=BackupSchedule(to="offsite"))
    placement = VolumePlacement(id="v", spec=spec, primary="worker")
    assigned = backup_target_for_node(manager.store.view(), "offsite", [placement], "worker", manager.vault.unseal)
    forwarded = (await manager.post(BACKUP_SITE_PATH, {"target": "offsite"}))["target"]
    for target in (msgspec.to_builtins(assigned), forwarded):
        assert target["key"] == "password"
        assert "hush" not in str(target)


async def test_default_schedule_goes_and_returns_with_its_target(manager: Api) -> None:
    await manager.post(TARGETS_PATH, OFFSITE)
    assert await manager.call("DELETE", f"{TARGETS_PATH}/offsite") == (204, None)
    assert read_cluster(manager).backup_plan is None

    await manager.post(TARGETS_PATH, OFFSITE)
    assert read_passphrase(manager) == "hush"
    await manager.post(BACKUP_SCHEDULE_PATH, DAILY)
    assert (await manager.expect_error("DELETE", f"{TARGETS_PATH}/offsite"))[0] == 409


async def test_removed_schedule_does_not_return(manager: Api) -> None:
    await manager.post(TARGETS_PATH, OFFSITE)
    await manager.call("DELETE", BACKUP_SCHEDULE_PATH)
    assert await read_key(manager) == KEY

    await manager.call("DELETE", f"{TARGETS_PATH}/offsite")
    await manager.post(TARGETS_PATH, OFFSITE)
    assert (read_cluster(manager).backup_plan, await list_remedies(manager)) == (None, [])


async def test_key_that_is_only_a_password_is_replaced_only_on_request(manager: Api) -> None:
    command = "`shoal cluster backup-schedule set offsite --new-key`"
    assert command in await manager.post(TARGETS_PATH, OFFSITE | {"key": "password"})
    (remedy,) = await list_remedies(manager)
    assert command in remedy
    assert command in (await manager.expect_error("POST", BACKUP_SCHEDULE_PATH, DAILY))[1]
    assert (read_cluster(manager).backup_plan, await read_key(manager)) == (None, "password")

    key = (await manager.post(BACKUP_SCHEDULE_PATH, DAILY | {"NewKey": True}))["Key"]
    assert parse_backup_key(key) == ("password", read_passphrase(manager))
    assert (await read_key(manager), await list_remedies(manager)) == (key, [])


async def test_earlier_schedule_without_a_passphrase_continues_and_is_reported(manager: Api) -> None:
    await manager.post(TARGETS_PATH, OFFSITE | {"key": "password"})
    plan = ClusterBackupPlan(schedule=BackupSchedule(to="offsite", every=DAY, keep={"daily": 7}))
    await manager.store.commit([PutObject(replace(read_cluster(manager), backup_plan=plan))])

    await manager.post(f"{BACKUP_SCHEDULE_PATH}/update", {"Every": "1h"})
    (remedy,) = await list_remedies(manager)
    assert "set offsite --every 1h0m0s --keep daily=7 --new-key`" in remedy


async def test_schedule_uses_the_key_of_its_target_unless_it_has_its_own_passphrase(manager: Api) -> None:
    await manager.post(TARGETS_PATH, OFFSITE)
    await manager.post(TARGETS_PATH, OFFSITE | {"name": "second", "key": "other:cluster:second"})
    await manager.post(BACKUP_SCHEDULE_PATH, {"Schedule": {"To": "second", "Every": DAY}})
    assert read_passphrase(manager) == "second"

    await manager.post(f"{BACKUP_SCHEDULE_PATH}/update", {"Passphrase": "mine"})
    assert (await manager.post(BACKUP_SCHEDULE_PATH, DAILY))["HasPassphrase"]
    await manager.call("PUT", TARGETS_PATH, OFFSITE | {"key": "changed:cluster:hush"})
    assert read_passphrase(manager) == "mine"


@pytest.mark.parametrize("given", ["new", "new:cluster:hush"])
async def test_updated_key_recovers_the_next_backup(manager: Api, given: str) -> None:
    await manager.post(TARGETS_PATH, OFFSITE)
    await manager.call("PUT", TARGETS_PATH, OFFSITE | {"key": given})
    assert (await read_key(manager), read_passphrase(manager)) == ("new:cluster:hush", "hush")


async def test_outdated_or_truncated_key_does_not_replace_the_passphrase(manager: Api) -> None:
    await manager.post(TARGETS_PATH, OFFSITE)
    key = (await manager.post(BACKUP_SCHEDULE_PATH, DAILY | {"NewKey": True}))["Key"]
    for given in (KEY, key[:-1]):
        status, message = await manager.expect_error("PUT", TARGETS_PATH, OFFSITE | {"key": given})
        assert (status, "`shoal volume target key offsite`" in message) == (409, True)
    assert (await read_key(manager), read_passphrase(manager)) == (key, parse_backup_key(key).passphrase)


async def test_update_completes_a_key_that_is_only_a_password(manager: Api) -> None:
    await manager.post(TARGETS_PATH, OFFSITE | {"key": "password"})
    await manager.call("PUT", TARGETS_PATH, OFFSITE)
    assert await read_key(manager) == KEY
