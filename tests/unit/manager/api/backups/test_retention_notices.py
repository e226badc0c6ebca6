"""A risky retention policy is a notice in `plan`, `status` and `doctor`, and never a problem or an alert."""

import pytest

from common.model import SECOND, BackupSchedule, VolumePlacement
from common.model.volume_placement import VolumePlacementSpec
from common.protocol.cluster_recovery import BACKUP_SCHEDULE_PATH
from manager.api.status.status import PATH
from manager.findings.finding import Kind
from manager.store.base import PutObject
from tests.harness.api_requests import STACKS, deploy_request, project
from tests.harness.findings import list_alerts, list_findings
from tests.unit.manager.api.api import NODE, Api


@pytest.mark.parametrize(("keep", "count"), [({"daily": 7}, 1), ({"last": 2, "daily": 7}, 0), ({}, 0)])
async def test_volume_policy_is_reported_with_the_line_to_use(manager: Api, keep: dict[str, int], count: int) -> None:
    line = "`keep: {last: 8, daily: 7}`"
    compose = project(db={"volumes": [{"type": "volume", "source": "data", "target": "/data"}]})
    compose["volumes"] = {"data": {"x-shoal": {"backup": {"to": "offsite", "every": "6h", "keep": keep}}}}
    plan = await manager.post(f"{STACKS}/shop", deploy_request(compose))
    assert str(plan).count(line) == count

    spec = VolumePlacementSpec(name="shop_data", backup=BackupSchedule(to="offsite", every=21600 * SECOND, keep=keep))
    await manager.store.commit([PutObject(VolumePlacement(id="v", spec=spec, primary=NODE))])
    for stack in ("", "shop"):
        status = await manager.get(PATH, stack=stack)
        assert str(status["Notices"]).count(line) == count
        assert line not in str(status["Problems"])

    assert len(list_findings(manager.store.view(), Kind.VOLUME_RETENTION)) == count
    assert list_alerts(manager.store.view(), Kind.VOLUME_RETENTION) == []


async def test_cluster_policy_is_reported_until_it_has_last(manager: Api) -> None:
    request = {"To": "offsite", "Every": "1h", "Keep": "hourly=24"}
    await manager.post(f"{BACKUP_SCHEDULE_PATH}/update", request)
    (notice,) = (await manager.get(PATH))["Notices"]
    assert "`shoal cluster backup-schedule set offsite --every 1h0m0s --keep last=48,hourly=24`" in notice["Remedy"]
    assert len(list_findings(manager.store.view(), Kind.CLUSTER_RETENTION)) == 1

    previous = (await manager.get(BACKUP_SCHEDULE_PATH))["Schedule"]
    await manager.post(f"{BACKUP_SCHEDULE_PATH}/update", {"Keep": "last=48,hourly=24", "Previous": previous})
    assert (await manager.get(PATH))["Notices"] == []
