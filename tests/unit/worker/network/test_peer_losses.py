"""Connections are reset when their task is lost, and survive a brief interruption."""

from msgspec.structs import replace

from common.model import Network, NetworkSpec
from common.protocol.wire import Assignments, Backend, Peer, ServiceEndpoint
from worker.network.liveness.losses import MAX_INTERRUPTION, LostAddress, PeerLosses, TaskAddress

TASK = TaskAddress("net", "10.0.0.5")
UP = Peer(network_id="net", node_id="n2", host="192.0.2.2", addresses=[TASK.address])
WAITING = replace(UP, is_down=True)
ABANDONED = replace(WAITING, is_abandoned=True)


def assignments(peer: Peer, *others: Backend, task_id: str = "t1") -> Assignments:
    backends = [Backend(task_id=task_id, address=TASK.address, ready=not peer.is_down), *others]
    return Assignments(
        networks={"net": Network(id="net", spec=NetworkSpec(name="net"))},
        peers={f"net/{task_id}": peer},
        endpoints={"s/net": ServiceEndpoint(service_id="s", service_name="db", network_id="net", backends=backends)},
    )


def follow(peer: Peer, *others: Backend) -> PeerLosses:
    losses = PeerLosses()
    losses.update(assignments(peer, *others), 0)
    return losses


def test_unreachable_abandoned_task_is_lost_once() -> None:
    losses = follow(ABANDONED)
    assert losses.find_suspects(0) == {TASK}
    assert losses.take_lost({TASK}, 0) == [LostAddress(*TASK)]
    losses.update(assignments(ABANDONED), 1)
    assert not losses.has_pending


def test_reachable_abandoned_task_gets_time_to_finish() -> None:
    losses = follow(ABANDONED)
    assert losses.take_lost((), MAX_INTERRUPTION - 1) == []
    assert losses.take_lost((), MAX_INTERRUPTION) == [LostAddress(*TASK)]


def test_only_task_of_a_service_keeps_its_connections_while_it_waits() -> None:
    losses = follow(WAITING)
    assert losses.find_suspects(3600) == set()
    assert losses.take_lost((), 3600) == []


def test_clients_of_a_waiting_task_move_to_another_after_a_long_outage() -> None:
    losses = follow(WAITING, Backend(task_id="t2", address="10.0.0.6"))
    assert losses.find_suspects(MAX_INTERRUPTION - 1) == set()
    assert losses.find_suspects(MAX_INTERRUPTION) == {TASK}
    assert losses.take_lost({TASK}, MAX_INTERRUPTION) == [LostAddress(*TASK, balanced_only=True)]
    losses.update(assignments(ABANDONED), 60)
    assert losses.take_lost((), 60) == [LostAddress(*TASK)]


def test_clients_of_a_task_that_is_being_replaced_move_to_another_immediately() -> None:
    replaced = replace(WAITING, is_being_replaced=True)
    assert follow(replaced).find_suspects(0) == set()

    losses = follow(replaced, Backend(task_id="t2", address="10.0.0.6"))
    assert losses.find_suspects(0) == {TASK}
    assert losses.take_lost({TASK}, 0) == [LostAddress(*TASK, balanced_only=True)]


def test_task_that_returns_during_the_probe_is_not_lost() -> None:
    losses = follow(ABANDONED)
    losses.update(assignments(UP), 1)
    assert losses.take_lost({TASK}, 2) == []


def test_task_is_released_even_if_its_successor_has_the_same_address() -> None:
    losses = follow(UP)
    losses.update(assignments(UP, task_id="t2"), 7)
    assert losses.take_released() == [LostAddress(*TASK, released_at=7, is_reused=True)]
    assert not losses.has_pending


def test_leaving_a_network_releases_no_peer() -> None:
    losses = follow(UP)
    losses.update(Assignments(), 1)
    assert losses.take_released() == []
