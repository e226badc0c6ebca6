"""Tests that a node that is cut off reports the tasks that fencing has suspended."""

import json
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from aiohttp.test_utils import make_mocked_request

from common.auth import caller
from common.errors import Unavailable
from common.reasons import ErrorCode
from worker.api.status import status
from worker.engine.container.container import SERVICE_NAME_LABEL
from worker.storage.fencing.findings import suspension_findings

CONTAINERS = [
    SimpleNamespace(name=f"{service}.1", labels={SERVICE_NAME_LABEL: service}, suspended=suspended)
    for service, suspended in (("shop_db", True), ("shop_web", False), ("other_db", True))
]


async def get_status(manager):
    [route] = status.routes(Mock(list=lambda: CONTAINERS), manager)
    response = await route.handler(make_mocked_request("GET", f"{status.STATUS_PATH}?stack=shop"))
    return json.loads(response.body)


def test_doctor_names_each_suspended_service():
    findings = [(finding.level, finding.text.split()[1]) for finding in suspension_findings(CONTAINERS)]
    assert findings == [("error", "other_db"), ("error", "shop_db")]


async def test_status_marks_only_the_suspended_services_that_the_manager_lists():
    running = {"Stack": "shop", "Level": "ok", "State": "running", "Ready": 1}
    services = [{"Name": name, **running} for name in ("shop_db", "shop_web")]
    report = {"Level": "warning", "Services": services, "Problems": [{"Level": "warning", "Subject": "shop_data"}]}
    manager = Mock(call=AsyncMock(return_value=json.dumps(report)))

    result = await get_status(manager)
    assert manager.call.call_args.kwargs["stack"] == "shop"
    assert result["Level"] == "error"
    assert [(each["State"], each["Ready"]) for each in result["Services"]] == [("failing", 0), ("running", 1)]
    assert [problem["Subject"] for problem in result["Problems"]] == ["shop_db", "shop_data"]


@pytest.mark.parametrize(("role", "sees_services"), [(caller.ADMIN, True), (caller.DEPLOY, False)])
async def test_status_on_a_worker_adds_the_suspended_services_to_its_error(monkeypatch, role, sees_services):
    monkeypatch.setattr(caller, "current_caller", lambda: SimpleNamespace(role=role))
    refusal = Unavailable("This node is not a swarm manager.", code=ErrorCode.NOT_A_MANAGER)
    with pytest.raises(Unavailable, match=r"^This node is not a swarm manager") as raised:
        await get_status(Mock(require_local_manager=Mock(side_effect=refusal)))
    assert raised.value.code == ErrorCode.NOT_A_MANAGER
    assert ("shop_db is paused by fencing" in raised.value.message) == sees_services
