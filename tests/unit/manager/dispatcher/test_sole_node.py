"""A sole node's checks are rare, and a second node brings back the cluster's timing."""

import asyncio

import pytest

from common.aio.timeouts import IDLE_POLL_INTERVAL, aligned_delay
from common.model import Node, NodeSpec
from manager.dispatcher.liveness import (
    DEFAULT_GRACE_PERIOD,
    NodeLiveness,
    effective_grace_period,
    session_heartbeat_timing,
)
from manager.dispatcher.readiness import ManagerReadiness
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store
from tests.harness import virtual_time


@pytest.mark.parametrize(
    ("roles", "is_slow"), [(["manager"], True), (["worker"], False), (["manager", "worker"], False)]
)
async def test_only_a_sole_manager_has_slow_timing(roles: list[str], is_slow: bool) -> None:
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(Node(id=role, spec=NodeSpec(role=role))) for role in roles])
        interval = session_heartbeat_timing(store, len(roles)).interval
        grace = effective_grace_period(store)

    assert (interval, grace) == ((2.0, 40.0) if is_slow else (0.3, DEFAULT_GRACE_PERIOD))


def test_second_node_that_fails_right_after_joining_is_down_after_the_grace_period() -> None:
    async def run_scenario(loop: virtual_time.VirtualTimeLoop) -> None:
        async with open_store(InMemoryConsensusLog()) as store, asyncio.TaskGroup() as group:
            await store.commit([PutObject(Node(id="first", spec=NodeSpec(role="manager")))])
            liveness = NodeLiveness(store, loop.time, ManagerReadiness(store, loop.time))
            running = group.create_task(liveness.run())
            await asyncio.sleep(aligned_delay(IDLE_POLL_INTERVAL) + 0.1)

            await store.commit([PutObject(Node(id="second", spec=NodeSpec(role="worker")))])
            await asyncio.sleep(DEFAULT_GRACE_PERIOD - 0.1)
            assert not store.view().find(Node, "state", "down")
            await asyncio.sleep(0.4)
            assert "second" in [node.id for node in store.view().find(Node, "state", "down")]
            running.cancel()

    virtual_time.run(run_scenario)
