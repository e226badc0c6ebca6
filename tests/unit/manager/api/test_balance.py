"""Tests the rebalancing API."""

from msgspec.structs import replace

from common.model import Cluster, Node
from common.model.feature_gates import REBALANCING
from manager.api.balance import PATH
from manager.store.base import PutObject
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


async def test_rebalancing_is_rejected_while_a_manager_lacks_support(manager: Api) -> None:
    (node,) = manager.store.view().all(Node)
    engine = replace(node.description.engine, engine_version="1+shoal.0.1.0")
    features = [field for field in node.description.features if field != REBALANCING]
    description = replace(node.description, hostname="old", engine=engine, features=features)
    await manager.store.commit([PutObject(replace(node, description=description))])
    status, message = await manager.expect_error("POST", PATH, {"Now": True})
    assert (status, message) == (
        409,
        "manager old runs an older release that does not support rebalancing: upgrade it first",
    )
    assert all(cluster.rebalancing_since is None for cluster in manager.store.view().all(Cluster))
