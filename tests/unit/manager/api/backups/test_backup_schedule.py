"""Tests partial updates of the cluster's backup schedule."""

from typing import Any

import pytest

from common.model import SECOND, Cluster
from common.model.cluster_backups import CLUSTER_BACKUP_PASSPHRASE_CONTEXT
from common.protocol.cluster_recovery import BACKUP_SCHEDULE_PATH
from tests.unit.manager.api.api import Api

UPDATE_PATH = f"{BACKUP_SCHEDULE_PATH}/update"
CURRENT = {"To": "offsite", "Every": 24 * 3600 * SECOND, "Keep": {"daily": 30, "weekly": 4}}
STALE = CURRENT | {"Keep": {"daily": 7}}


@pytest.fixture(autouse=True)
async def schedule(manager: Api) -> None:
    await manager.post(UPDATE_PATH, {"To": "offsite", "Keep": "daily=30, weekly=4", "Passphrase": "hüsh "})


@pytest.mark.parametrize(
    ("update", "changes"),
    [
        ({"Every": "1h30m", "Previous": STALE}, {"Every": 5400 * SECOND}),
        ({"To": "nas", "Previous": CURRENT}, {"To": "nas"}),
        ({"Keep": "last=3", "Previous": CURRENT | {"Every": 60 * SECOND}}, {"Keep": {"last": 3}}),
        ({"Keep": "", "Previous": CURRENT}, {"Keep": {}}),
    ],
)
async def test_update_keeps_the_other_settings(manager: Api, update: dict[str, Any], changes: dict[str, Any]) -> None:
    response = await manager.post(UPDATE_PATH, update | {"Passphrase": ""})
    assert {"Keep": {}} | response["Schedule"] == CURRENT | changes
    assert response["Requests"] == 2

    (cluster,) = manager.store.view().all(Cluster)
    assert cluster.backup_plan is not None
    assert manager.vault.unseal(CLUSTER_BACKUP_PASSPHRASE_CONTEXT, cluster.backup_plan.passphrase).decode() == "hüsh "


@pytest.mark.parametrize(
    ("update", "status", "field"),
    [
        ({"Keep": "daily=8", "Previous": STALE}, 409, "Keep"),
        ({"Keep": "daily=8", "Previous": CURRENT | {"To": "nas"}}, 409, "Keep"),
        ({"Keep": "daily=8"}, 409, "Keep"),
        ({"To": "nas", "Previous": STALE}, 409, "Keep"),
        ({"To": ""}, 400, "To"),
        ({"Every": "30s"}, 400, "Every"),
        ({"Every": ""}, 400, "Every"),
        ({"Keep": "daily=0"}, 400, "Keep"),
        ({"Keep": "nightly=1"}, 400, "Keep"),
        ({"Passphrase": "x" * 4097}, 400, "Passphrase"),
    ],
)
async def test_stale_or_invalid_update_changes_nothing(
    manager: Api, update: dict[str, Any], status: int, field: str
) -> None:
    before = await manager.get(BACKUP_SCHEDULE_PATH)
    async with manager.client.post(UPDATE_PATH, json=update) as response:
        assert (response.status, response.headers["Shoal-Error-Field"]) == (status, field)
    assert await manager.get(BACKUP_SCHEDULE_PATH) == before


async def test_update_does_not_recreate_a_removed_schedule(manager: Api) -> None:
    await manager.call("DELETE", BACKUP_SCHEDULE_PATH)
    status, _ = await manager.expect_error("POST", UPDATE_PATH, {"To": "nas", "Previous": CURRENT})
    assert status == 409
