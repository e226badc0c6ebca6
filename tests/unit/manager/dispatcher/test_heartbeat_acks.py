"""A heartbeat is acknowledged only after a quorum confirms that the leader that received it was still the leader afterward."""

from collections.abc import AsyncIterator

import pytest

from manager.dispatcher.heartbeat_acks import HeartbeatAcks, SessionHeartbeat
from manager.dispatcher.remote.managers import LeaderHeartbeatAck
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store


class FakeClock:
    now = 1000.0

    def __call__(self) -> float:
        return self.now


@pytest.fixture
async def store() -> AsyncIterator[StateStore]:
    async with open_store(InMemoryConsensusLog()) as opened:
        yield opened


def relay_heartbeat(acks: HeartbeatAcks, heartbeat: SessionHeartbeat, at: float, receipt: LeaderHeartbeatAck) -> float:
    acks.record_heartbeat(heartbeat, at)
    acks.record_leader_receipt(acks.take_pending(), receipt)
    return heartbeat.acked_at


async def test_heartbeat_is_acked_once_leadership_is_confirmed_after_it(store: StateStore) -> None:
    follower, heartbeat = HeartbeatAcks(store, FakeClock()), SessionHeartbeat()
    assert (
        relay_heartbeat(
            follower, heartbeat, 1.0, LeaderHeartbeatAck(term=3, received_at=50.0, confirmed_at=49.9, revision=7)
        )
        == 0.0
    )
    assert (
        relay_heartbeat(
            follower, heartbeat, 2.0, LeaderHeartbeatAck(term=3, received_at=51.0, confirmed_at=49.9, revision=8)
        )
        == 0.0
    )
    assert (
        relay_heartbeat(
            follower, heartbeat, 3.0, LeaderHeartbeatAck(term=3, received_at=52.0, confirmed_at=50.5, revision=9)
        )
        == 1.0
    )
    assert heartbeat.revision == 7


async def test_new_leader_does_not_ack_heartbeats_from_an_earlier_term(store: StateStore) -> None:
    follower, heartbeat = HeartbeatAcks(store, FakeClock()), SessionHeartbeat()
    relay_heartbeat(
        follower, heartbeat, 1.0, LeaderHeartbeatAck(term=3, received_at=50.0, confirmed_at=49.0, revision=7)
    )
    assert (
        relay_heartbeat(
            follower, heartbeat, 2.0, LeaderHeartbeatAck(term=4, received_at=10.0, confirmed_at=90.0, revision=8)
        )
        == 2.0
    )
    assert (
        relay_heartbeat(
            follower,
            SessionHeartbeat(),
            3.0,
            LeaderHeartbeatAck(term=0, received_at=10.0, confirmed_at=90.0, revision=8),
        )
        == 0.0
    ), "the manager is not the leader yet"


async def test_leader_also_needs_quorum_to_ack_its_own_sessions(store: StateStore) -> None:
    clock = FakeClock()
    leader, heartbeat = HeartbeatAcks(store, clock), SessionHeartbeat()
    assert relay_heartbeat(leader, heartbeat, 1.0, leader.make_receipt()) == 0.0
    clock.now += 1
    await leader._confirm_leadership()
    assert relay_heartbeat(leader, heartbeat, 2.0, leader.make_receipt()) == 2.0
    clock.now += 1
    assert relay_heartbeat(leader, heartbeat, 3.0, leader.make_receipt()) == 2.0, (
        "the leader may have lost its quorum since the last confirmation"
    )
