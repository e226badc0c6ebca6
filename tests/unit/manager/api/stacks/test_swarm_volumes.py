"""Tests the deploy with which `shoal up` takes over a service that has Swarm's behavior."""

from common.auth.caller import Caller
from common.model import SlotPin, Task
from tests.harness.api_requests import forwarded_headers
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.deploys import SHOP, project, service, start_tasks, workers

__all__ = ["workers"]


async def test_deploy_user_can_take_over_a_service_with_an_anonymous_volume(manager: Api) -> None:
    headers = forwarded_headers(Caller("bob", "deploy", ("shop",)))
    assert (await manager.call("POST", SHOP, project({"db": {"volumes": ["/data"]}}), headers=headers))[0] == 200
    await start_tasks(manager)
    (task,) = manager.store.view().all(Task)

    assert (await manager.call("POST", SHOP, project({"db": service("/data")}), headers=headers))[0] == 200
    assert [pin.node_id for pin in manager.store.view().all(SlotPin)] == [task.node_id]
