"""Tests the manager's side of the data path test against simulated nodes."""

from collections import Counter
from collections.abc import Callable, Sequence

import pytest
from msgspec.structs import replace

from common.errors import Unavailable
from common.model import Network, NetworkSpec, Node, NodeDescription, NodeStatus
from common.protocol.data_path import DataPathReport, TunnelReport
from common.protocol.wire import NetworkReport, NetworkRequest
from manager.api.data_path import runner
from manager.api.data_path.links import RING_NEIGHBORS
from manager.api.data_path.runner import DataPathCheckup, check_data_path
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store
from worker.network.probe.prober import packet_sizes


@pytest.fixture(autouse=True)
def _skip_round_interval(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "ROUND_INTERVAL", 0)


def make_node(name: str, **description: object) -> Node:
    defaults = NodeDescription(hostname=name, data_path="192.0.2.1", peer_address="192.0.2.1:7946")
    return Node(id=name, description=replace(defaults, **description), status=NodeStatus(state="ready"))


class SimulatedNodes:
    """Delivers a packet if `passes(sender, receiver, size)`. A size of 0 stands for a TCP connection."""

    def __init__(self, passes: Callable[[str, str, int], bool] = lambda *_: True) -> None:
        self.passes = passes
        self.templates: dict[str, DataPathReport] = {}
        self.responses: dict[str, NetworkReport | Unavailable] = {}
        self.received: dict[str, dict[str, int]] = {}
        self.requests = Counter[str]()

    async def send(self, node_id: str, request: NetworkRequest) -> NetworkReport:
        self.requests[node_id] += 1
        if isinstance(response := self.responses.get(node_id), Unavailable):
            raise response
        probe = request.data_path
        assert probe
        assert len(probe.peers) <= 2 * RING_NEIGHBORS
        received = self.received.setdefault(node_id, {})
        for peer in probe.peers:
            for size in packet_sizes(peer.plain_size, 50) if peer.plain_size else ():
                if self.passes(node_id, peer.node_id, size):
                    self.received[peer.node_id][node_id] = size
        errors = {
            p.node_id: "timed out" for p in probe.peers if p.peer_address and not self.passes(node_id, p.node_id, 0)
        }
        tunnel = TunnelReport(mtu=1450, overhead=50, received=dict(received))
        report = replace(self.templates.get(node_id, DataPathReport()), plain=tunnel, connect_errors=errors)
        return response or NetworkReport(id="", data_path=report)

    async def check(
        self, *nodes: Node, focus: Sequence[Node] = (), networks: Sequence[Network] = ()
    ) -> DataPathCheckup:
        async with open_store(InMemoryConsensusLog()) as store:
            await store.commit([PutObject(item) for item in (*nodes, *networks)])
            return await check_data_path(store.view(), focus or nodes, self.send)


NODES = [make_node(name) for name in "abc"]


def summarize(checkup: DataPathCheckup) -> list[tuple[str, str, str]]:
    return sorted((finding.level, finding.node, finding.text) for finding in checkup.findings)


async def test_single_node_is_not_probed() -> None:
    simulation = SimulatedNodes()
    assert (await simulation.check(NODES[0])).findings == []
    assert not simulation.requests


async def test_occasional_packet_loss_is_not_reported() -> None:
    attempts = Counter[tuple[str, str, int]]()

    def passes(*packet: object) -> bool:
        attempts[packet] += 1
        return packet[2] == 0 or attempts[packet] > 3

    assert (await SimulatedNodes(passes).check(*NODES)).findings == []


async def test_encrypted_links_are_probed_until_a_retried_handshake_completes() -> None:
    class SlowHandshakes(SimulatedNodes):
        async def send(self, node_id: str, request: NetworkRequest) -> NetworkReport:
            report = (await super().send(node_id, request)).data_path
            is_connected = self.requests[node_id] > 70  # 21 seconds: a failed handshake, then a one-way session
            tunnel = replace(report.plain, received=report.plain.received if is_connected else {})
            return NetworkReport(id="", data_path=replace(report, encrypted=tunnel, encrypted_peers=[*"abc"]))

    simulation = SlowHandshakes()
    assert (await simulation.check(*NODES)).findings == []
    assert min(simulation.requests.values()) > 70


async def test_blocked_sender_is_blamed_instead_of_its_receivers() -> None:
    checkup = await SimulatedNodes(lambda sender, _, size: sender != "b" or not size).check(*NODES)
    assert summarize(checkup) == [("error", "b", "overlay traffic from this node does not reach a, c")]


async def test_blocked_peer_port_is_a_warning() -> None:
    checkup = await SimulatedNodes(lambda sender, receiver, size: (sender, receiver, size) != ("c", "b", 0)).check(
        *NODES
    )
    assert summarize(checkup) == [("warning", "b", "c cannot connect to port 7946 on this node: timed out")]


async def test_public_address_that_forwards_nothing_is_reported_once() -> None:
    simulation = SimulatedNodes(lambda _, receiver, __: receiver != "b")
    simulation.templates["b"] = DataPathReport(has_data_path_address=False)
    (finding,) = (await simulation.check(*NODES)).findings
    assert finding.text.startswith("this node is behind NAT: nothing sent to its advertised address 192.0.2.1 arrives")
    assert finding.next.startswith("forward ports 4789/UDP and 7946/TCP")


@pytest.mark.parametrize(("options", "count"), [({}, 3), ({"mtu": "1370"}, 0), ({"encrypted": ""}, 0)])
async def test_small_path_mtu_matters_only_if_a_network_exceeds_it(options: dict[str, str], count: int) -> None:
    network = Network(id="n", spec=NetworkSpec(name="ingress", driver="overlay", options=options))
    checkup = await SimulatedNodes(lambda _, __, size: size + 50 <= 1420).check(*NODES, networks=[network])
    assert [finding.next.endswith("`--opt mtu=1370`") for finding in checkup.findings] == [True] * count


async def test_mixed_ip_versions_are_not_blamed_on_a_firewall() -> None:
    checkup = await SimulatedNodes().check(*NODES, make_node("six", data_path="2001:db8::1"))
    text = "this node uses IPv6, so only encrypted networks connect it to a, b, c on IPv4"
    assert summarize(checkup) == [("warning", "six", text)]


async def test_nodes_that_cannot_take_part_are_reported_as_not_probed() -> None:
    simulation = SimulatedNodes()
    simulation.responses = {"lost": Unavailable("lost connection to the node")}
    checkup = await simulation.check(*NODES, make_node("lost"))
    assert sorted(checkup.probed) == ["a", "b", "c"]
    assert summarize(checkup) == [
        ("unknown", "lost", "the data path was not probed: lost connection to the node"),
    ]


async def test_work_is_bounded_on_a_large_cluster() -> None:
    nodes = [make_node(f"n{number}") for number in range(1000)]
    simulation = SimulatedNodes(lambda _, __, size: size == 0)
    checkup = await simulation.check(*nodes)
    assert len(simulation.requests) == len(checkup.probed) == runner.MAX_PROBED_NODES
    assert max(simulation.requests.values()) == runner.MAX_SENDING_ROUNDS + 2
    assert checkup.findings[0].text.endswith("which leaves out 800")

    simulation = SimulatedNodes()
    checkup = await simulation.check(*nodes, focus=nodes[-1:])
    assert ("n999" in checkup.probed, len(simulation.requests), checkup.findings) == (True, 9, [])
