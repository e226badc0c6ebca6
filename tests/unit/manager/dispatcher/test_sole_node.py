"""A sole node's checks are rare, and a second node brings back the cluster's timing."""

import pytest

from common.model import Node, NodeSpec
from manager.dispatcher.liveness import DEFAULT_GRACE_PERIOD, effective_grace_period, session_heartbeat_timing
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store


@pytest.mark.parametrize(
    ("roles", "is_slow"), [(["manager"], True), (["worker"], False), (["manager", "worker"], False)]
)
async def test_only_a_sole_manager_has_slow_timing(roles: list[str], is_slow: bool) -> None:
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(Node(id=role, spec=NodeSpec(role=role))) for role in roles])
        interval = session_heartbeat_timing(store, len(roles)).interval
        grace = effective_grace_period(store)

    assert (interval, grace) == ((2.0, 40.0) if is_slow else (0.3, DEFAULT_GRACE_PERIOD))
