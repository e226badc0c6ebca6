"""A node receives the remote peers on each of its networks for as long as they exist, so that its containers can reach them."""

from random import Random

import pytest
from msgspec.structs import replace

from common.model import AttachedContainer, Cluster, Network, NetworkAttachment, Node, NodeStatus, TaskState, WireGuard
from common.protocol.wire import Peer, assignments_digest
from manager.store.base import DeleteObject, PutObject
from tests.unit.manager.dispatcher.objects import make_node, make_web_task
from tests.unit.manager.dispatcher.test_node_assignments import AssignmentsHarness, change_random_task, harness

__all__ = ["harness"]


async def update_node(harness: AssignmentsHarness, id: str, **fields: object) -> None:
    old = harness.store.view().get(Node, id)
    assert old is not None
    await harness.commit(PutObject(replace(old, **fields)))


async def test_peers_are_sent_to_nodes_on_the_same_network(harness: AssignmentsHarness) -> None:
    worker1, worker2 = harness.worker("n1"), harness.worker("n2")
    await harness.put_task(make_web_task(1, "n1"))
    assert worker1.receive_update()[0].peers == {}, "a node's own containers are not sent as peers"
    expected = Peer(network_id="ing", node_id="n1", host="192.0.2.1", addresses=["10.0.0.11"])
    assert worker2.receive_update()[0].peers == {"ing/t1": expected}, "n2 is only on the ingress network"
    await harness.put_task(make_web_task(2, "n2"))
    assert set(worker1.receive_update()[0].peers) == {"front/t2", "ing/t2"}
    assert set(worker2.receive_update()[0].peers) == {"front/t1"}
    await harness.put_task(make_web_task(2, "n2", TaskState.COMPLETE))
    assert sorted(worker1.receive_update()[1]["peers"]) == ["front/t2", "ing/t2"]
    assert worker2.receive_update()[1]["peers"] == ["front/t1"], "the node no longer needs the network"


async def test_attached_containers_and_node_addresses_are_peers(harness: AssignmentsHarness) -> None:
    worker1, worker2 = harness.worker("n1"), harness.worker("n2")
    await harness.put_task(make_web_task(2, "n2"))
    worker2.receive_update()
    await update_node(
        harness,
        "n1",
        attached_containers=[
            AttachedContainer(container_id="c", network_id="front", addresses=["10.0.1.9/24", "fd00::9/64"])
        ],
    )
    assert worker2.receive_update()[0].peers["front/n1@c"].addresses == ["10.0.1.9", "fd00::9"]
    assert "front/t2" in worker1.receive_update()[0].peers, (
        "a node with an attached container must receive the network's peers"
    )
    await update_node(harness, "n1", attachments=[NetworkAttachment(network_id="ing", addresses=["10.0.0.5/24"])])
    own_peer = worker1.receive_update()[0].peers["ing/n1"]
    assert own_peer == worker2.receive_update()[0].peers["ing/n1"], (
        "a node must receive the same entry for its own address"
    )
    await update_node(harness, "n1", attached_containers=[], attachments=[])
    assert sorted(worker2.receive_update()[1]["peers"]) == ["front/n1@c", "ing/n1"]


async def test_node_address_change_updates_its_peers(harness: AssignmentsHarness) -> None:
    worker2 = harness.worker("n2")
    await harness.put_task(make_web_task(1, "n1"))
    worker2.receive_update()
    await update_node(harness, "n1", description=make_node("n1", "198.51.100.1").description)
    assert worker2.receive_update()[0].peers["ing/t1"].host == "198.51.100.1"
    await update_node(harness, "n1", description=make_node("n1", "").description, status=NodeStatus(addr="203.0.113.1"))
    assert worker2.receive_update()[0].peers["ing/t1"].host == "203.0.113.1", (
        "without a data path address, the session's address must be used"
    )
    await update_node(harness, "n1", status=NodeStatus())
    assert worker2.receive_update()[1]["peers"] == ["ing/t1"], "a peer without a known address must be removed"


async def test_data_path_port_change_updates_peers(harness: AssignmentsHarness) -> None:
    worker2 = harness.worker("n2")
    await harness.commit(PutObject(Cluster(id="c")))
    await harness.put_task(make_web_task(1, "n1"))
    assert worker2.receive_update()[0].peers["ing/t1"].port == 4789
    cluster = harness.store.view().get(Cluster, "c")
    assert cluster is not None
    await harness.commit(PutObject(replace(cluster, data_path_port=4790)))
    assert worker2.receive_update()[0].peers["ing/t1"].port == 4790


@pytest.mark.parametrize("seed", range(20))
async def test_incremental_updates_equal_full_assignments(harness: AssignmentsHarness, seed: int) -> None:
    rng = Random(seed)
    worker = harness.worker()
    for _ in range(80):
        await (change_random_task if rng.random() < 0.6 else _change_random_node)(harness, rng)
        if rng.random() < 0.5:
            worker.receive_update()
    worker.receive_update()
    fresh = harness.worker()
    assert assignments_digest(worker.assignments) == assignments_digest(fresh.assignments)


async def _change_random_node(harness: AssignmentsHarness, rng: Random) -> None:
    id = rng.choice(("n1", "n2", "n3"))
    old = harness.store.view().get(Node, id)
    if old is None:
        await harness.commit(PutObject(make_node(id, "192.0.2.3")))
    elif id == "n3" and rng.random() < 0.3:
        await harness.commit(DeleteObject(old))
    elif rng.random() < 0.3:
        await update_node(
            harness, id, description=make_node(id, rng.choice(("", "192.0.2.7", "192.0.2.8"))).description
        )
    else:
        containers = [
            AttachedContainer(container_id=c, network_id=n, addresses=["10.0.1.77/24"])
            for c, n in (("a", "front"), ("b", "ing"))
        ]
        attachments = [NetworkAttachment(network_id="ing", addresses=["10.0.0.77/24"])]
        await update_node(
            harness,
            id,
            attached_containers=rng.sample(containers, rng.randrange(3)),
            attachments=attachments[: rng.randrange(2)],
        )


async def test_wireguard_keys_are_sent_only_for_encrypted_networks(harness: AssignmentsHarness) -> None:
    front = harness.store.view().get(Network, "front")
    assert front is not None
    await harness.commit(PutObject(replace(front, spec=replace(front.spec, options={"encrypted": ""}))))
    worker2 = harness.worker("n2")
    await harness.put_task(make_web_task(1, "n1"))
    await harness.put_task(make_web_task(2, "n2"))
    assert worker2.receive_update()[0].peers["front/t1"].wireguard is None, "the node has not reported a key yet"
    node1 = harness.store.view().get(Node, "n1")
    assert node1 is not None
    wireguard = WireGuard(key="k", next_key="l", port=51820)
    await update_node(harness, "n1", description=replace(node1.description, wireguard=wireguard))
    changed, removed = worker2.receive_update()
    assert (set(changed.peers), removed) == ({"front/t1"}, {}), "keys must not be sent for unencrypted networks"
    assert changed.peers["front/t1"].wireguard == wireguard
    await update_node(harness, "n1", description=replace(node1.description, hostname="other", wireguard=wireguard))
    assert not worker2.receive_update()[0].peers, "the keys are unchanged"


async def test_peers_show_the_outage_of_their_node(harness: AssignmentsHarness) -> None:
    worker2 = harness.worker("n2")
    task = make_web_task(1, "n1")
    await harness.put_task(task)
    peer = worker2.receive_update()[0].peers["ing/t1"]
    await update_node(harness, "n1", status=NodeStatus(state="down"))
    assert worker2.receive_update()[0].peers["ing/t1"] == replace(peer, is_down=True)
    await harness.put_task(replace(task, desired_state=TaskState.SHUTDOWN))
    assert worker2.receive_update()[0].peers["ing/t1"] == replace(peer, is_down=True, is_abandoned=True)
    await update_node(harness, "n1", status=NodeStatus(state="ready"))
    assert worker2.receive_update()[0].peers["ing/t1"] == peer
