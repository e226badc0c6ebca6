"""Tests the rebalancing API."""

from manager.api.cluster.balance import PATH
from tests.unit.manager.api.api import Api


async def test_rebalancing_runs_on_demand_and_can_stay_enabled(manager: Api) -> None:
    assert await manager.get(PATH, plan="1") == {"Always": False, "UnderWay": False, "Moves": []}
    assert await manager.call("POST", PATH, {"Now": True, "Always": True}) == (204, None)
    assert await manager.get(PATH) == {"Always": True, "UnderWay": True}
    await manager.settle()
    assert await manager.get(PATH) == {"Always": True, "UnderWay": False}
    assert await manager.call("POST", PATH, {"Always": False}) == (204, None)
    assert await manager.get(PATH) == {"Always": False, "UnderWay": False}
    assert "ebalanc" not in str(await manager.get("/swarm")), "rebalancing must not appear in the Docker API"
