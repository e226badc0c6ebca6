"""A node receives the remote peers on each of its networks for as long as they exist, so that its containers can reach them."""

from random import Random

import pytest
from msgspec.structs import replace

from common.model import AttachedContainer, Cluster, Network, NetworkAttachment, Node, NodeStatus, TaskState, WireGuard
from common.protocol.wire import Peer, assignments_digest
from manager.store.base import Delete, Put
from tests.unit.manager.dispatcher.objects import make_node, make_web_task
from tests.unit.manager.dispatcher.test_node_assignments import AssignmentsHarness, change_random_task, world

__all__ = ["harness"]


async def update_node(world: AssignmentsHarness, id: str, **fields: object) -> None:
    old = world.store.view().get(Node, id)
    assert old is not None
    await world.commit(Put(replace(old, **fields)))


async def test_peers_are_sent_to_nodes_on_the_same_network(world: AssignmentsHarness) -> None:
    one, two = world.worker("n1"), world.worker("n2")
    await world.put_task(make_web_task(1, "n1"))
    assert one.hear()[0].peers == {}, "a node's own containers are not sent as peers"
    expected = Peer(network_id="ing", node_id="n1", host="192.0.2.1", addresses=["10.0.0.11"])
    assert two.hear()[0].peers == {"ing/t1": expected}, "n2 is only on the ingress network"
    await world.put_task(make_web_task(2, "n2"))
    assert set(one.hear()[0].peers) == {"front/t2", "ing/t2"}
    assert set(two.hear()[0].peers) == {"front/t1"}
    await world.put_task(make_web_task(2, "n2", TaskState.COMPLETE))
    assert sorted(one.hear()[1]["peers"]) == ["front/t2", "ing/t2"]
    assert two.hear()[1]["peers"] == ["front/t1"], "the node no longer needs the network"


async def test_attached_containers_and_node_addresses_are_peers(world: AssignmentsHarness) -> None:
    one, two = world.worker("n1"), world.worker("n2")
    await world.put_task(make_web_task(2, "n2"))
    two.hear()
    await update_node(
        world,
        "n1",
        attached_containers=[
            AttachedContainer(container_id="c", network_id="front", addresses=["10.0.1.9/24", "fd00::9/64"])
        ],
    )
    assert two.hear()[0].peers["front/n1@c"].addresses == ["10.0.1.9", "fd00::9"]
    assert "front/t2" in one.hear()[0].peers, "a node with an attached container must receive the network's peers"
    await update_node(world, "n1", attachments=[NetworkAttachment(network_id="ing", addresses=["10.0.0.5/24"])])
    own = one.hear()[0].peers["ing/n1"]
    assert own == two.hear()[0].peers["ing/n1"], "a node must receive the same entry for its own address"
    await update_node(world, "n1", attached_containers=[], attachments=[])
    assert sorted(two.hear()[1]["peers"]) == ["front/n1@c", "ing/n1"]


async def test_node_address_change_updates_its_peers(world: AssignmentsHarness) -> None:
    two = world.worker("n2")
    await world.put_task(make_web_task(1, "n1"))
    two.hear()
    await update_node(world, "n1", description=make_node("n1", "198.51.100.1").description)
    assert two.hear()[0].peers["ing/t1"].host == "198.51.100.1"
    await update_node(world, "n1", description=make_node("n1", "").description, status=NodeStatus(addr="203.0.113.1"))
    assert two.hear()[0].peers["ing/t1"].host == "203.0.113.1", (
        "without a data path address, the session's address must be used"
    )
    await update_node(world, "n1", status=NodeStatus())
    assert two.hear()[1]["peers"] == ["ing/t1"], "a peer without a known address must be removed"


async def test_data_path_port_change_updates_peers(world: AssignmentsHarness) -> None:
    two = world.worker("n2")
    await world.commit(Put(Cluster(id="c")))
    await world.put_task(make_web_task(1, "n1"))
    assert two.hear()[0].peers["ing/t1"].port == 4789
    cluster = world.store.view().get(Cluster, "c")
    assert cluster is not None
    await world.commit(Put(replace(cluster, data_path_port=4790)))
    assert two.hear()[0].peers["ing/t1"].port == 4790


@pytest.mark.parametrize("seed", range(20))
async def test_incremental_updates_equal_full_assignments(world: AssignmentsHarness, seed: int) -> None:
    rng = Random(seed)
    worker = world.worker()
    for _ in range(80):
        await (change_random_task if rng.random() < 0.6 else _change_random_node)(world, rng)
        if rng.random() < 0.5:
            worker.hear()
    worker.hear()
    again = world.worker()
    assert assignments_digest(worker.assignments) == assignments_digest(again.assignments)


async def _change_random_node(world: AssignmentsHarness, rng: Random) -> None:
    id = rng.choice(("n1", "n2", "n3"))
    old = world.store.view().get(Node, id)
    if old is None:
        await world.commit(Put(make_node(id, "192.0.2.3")))
    elif id == "n3" and rng.random() < 0.3:
        await world.commit(Delete(old))
    elif rng.random() < 0.3:
        await update_node(world, id, description=make_node(id, rng.choice(("", "192.0.2.7", "192.0.2.8"))).description)
    else:
        guests = [
            AttachedContainer(container_id=c, network_id=n, addresses=["10.0.1.77/24"])
            for c, n in (("a", "front"), ("b", "ing"))
        ]
        attachments = [NetworkAttachment(network_id="ing", addresses=["10.0.0.77/24"])]
        await update_node(
            world,
            id,
            attached_containers=rng.sample(guests, rng.randrange(3)),
            attachments=attachments[: rng.randrange(2)],
        )


async def test_wireguard_keys_are_sent_only_for_encrypted_networks(world: AssignmentsHarness) -> None:
    front = world.store.view().get(Network, "front")
    assert front is not None
    await world.commit(Put(replace(front, spec=replace(front.spec, options={"encrypted": ""}))))
    two = world.worker("n2")
    await world.put_task(make_web_task(1, "n1"))
    await world.put_task(make_web_task(2, "n2"))
    assert two.hear()[0].peers["front/t1"].wireguard is None, "the node has not reported a key yet"
    one = world.store.view().get(Node, "n1")
    assert one is not None
    told = WireGuard(key="k", next_key="l", port=51820)
    await update_node(world, "n1", description=replace(one.description, wireguard=told))
    changed, removed = two.hear()
    assert (set(changed.peers), removed) == ({"front/t1"}, {}), "keys must not be sent for unencrypted networks"
    assert changed.peers["front/t1"].wireguard == told
    await update_node(world, "n1", description=replace(one.description, hostname="other", wireguard=told))
    assert not two.hear()[0].peers, "the keys are unchanged"
