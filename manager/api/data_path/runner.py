"""Runs a data path test. common/protocol/data_path.py describes the protocol.

The work is bounded: a test covers a limited number of nodes, each with a fixed number of peers, for a fixed number of rounds.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from common.errors import ShoalError
from common.model import Cluster, Network, Node
from common.model.feature_gates import DATA_PATH_PROBE
from common.protocol import wire
from common.protocol.checkup import UNKNOWN, DoctorFinding
from common.protocol.data_path import DataPathProbe
from manager.api.data_path.findings import DATA_PATH, diagnose_data_path
from manager.api.data_path.links import DataPathResults, largest_network_mtu, select_peers
from manager.state.lookup import node_name
from manager.store.base import StoreView

MAX_PROBED_NODES = 200
MAX_CONCURRENT_REQUESTS = 100
MAX_SENDING_ROUNDS = 8
MAX_ENCRYPTED_ROUNDS = 24  # WireGuard retries a failed handshake only after 5 seconds
ROUND_INTERVAL = 0.3  # seconds for packets to arrive
REQUEST_TIMEOUT = 10.0  # seconds
_PROBE_VNIS = range(0xF00000, 0xFFFFFE, 2)  # above those that the allocator picks; a test also uses the next VNI

SendRequest = Callable[[str, wire.NetworkRequest], Awaitable[wire.NetworkReport]]


class DataPathCheckup(NamedTuple):
    """Holds the IDs of the nodes that were tested, and the findings."""

    probed: Collection[str]
    findings: list[DoctorFinding]


async def check_data_path(view: StoreView, focus: Sequence[Node], send: SendRequest) -> DataPathCheckup:
    """Test the links between the `focus` nodes and other nodes. `send` queries a node by ID, and raises ShoalError on failure."""
    if view.count(Node) < 2:
        return DataPathCheckup((), [])
    findings = [*_skipped_node_findings(focus)]
    focus_ids = {node.id for node in focus}
    candidates = [node for node in view.all(Node) if not _skip_reason(node)]
    random.shuffle(candidates)  # repeated tests cover different pairs
    candidates.sort(key=lambda node: node.id not in focus_ids)
    nodes = {node.id: node for node in candidates[:MAX_PROBED_NODES]}
    if omitted := sum(node.id in focus_ids for node in candidates[MAX_PROBED_NODES:]):
        text = f"the data path was probed on a random sample of {MAX_PROBED_NODES} nodes, which leaves out {omitted}"
        findings.append(DoctorFinding(level=UNKNOWN, topic=DATA_PATH, text=text, next="run again for another sample"))
    results = DataPathResults(
        nodes,
        select_peers([*nodes], focus_ids),
        plain_limit=largest_network_mtu(view.all(Network), encrypted=False),
        encrypted_limit=largest_network_mtu(view.all(Network), encrypted=True),
    )
    port = next(iter(view.all(Cluster)), Cluster(id="")).data_path_port
    failures = await _ProbeRounds(results, port, send).run()
    findings += [_not_probed(nodes[id], reason, "run `shoal doctor` again") for id, reason in failures.items()]
    probed = [node_id for node_id in results.reports if results.responding_peers(node_id)]
    return DataPathCheckup(probed, [*findings, *diagnose_data_path(results, port)])


def _skip_reason(node: Node) -> tuple[str, str] | None:
    """Return why the node cannot take part and the next step, or None if it can."""
    if node.status.state != "ready":
        return "the node is not ready", "check `shoal node ls`"
    if DATA_PATH_PROBE not in node.description.features:
        return "this node runs an older version of Shoal", "upgrade the node: see docs/guides/upgrade.md"
    if not node.description.data_path:
        return "this node has not reported its address yet", "run `shoal doctor` again"
    return None


def _skipped_node_findings(nodes: Iterable[Node]) -> Iterator[DoctorFinding]:
    return (_not_probed(node, *reason) for node in nodes if (reason := _skip_reason(node)))


def _not_probed(node: Node, reason: str, step: str) -> DoctorFinding:
    text = f"the data path was not probed: {reason}"
    return DoctorFinding(level=UNKNOWN, topic=DATA_PATH, text=text, next=step, node=node_name(node))


class _ProbeRounds:
    """Fills in `results` by querying the nodes."""

    def __init__(self, results: DataPathResults, port: int, send: SendRequest) -> None:
        self._results = results
        self._send = send
        self._probe = DataPathProbe(vni=random.choice(_PROBE_VNIS), port=port)
        self._slots = asyncio.Semaphore(MAX_CONCURRENT_REQUESTS)
        self._failures: dict[str, str] = {}

    async def run(self) -> dict[str, str]:
        """Run the test, and return why nodes dropped out, by node ID. The first round only opens the devices and tests TCP."""
        await asyncio.gather(*(self._run_round(node_id, connect=True) for node_id in self._results.peers))
        for number in range(MAX_ENCRYPTED_ROUNDS):
            pending = self._results.nodes_with_missing_packets(encrypted_only=number >= MAX_SENDING_ROUNDS)
            if not pending:
                break
            await asyncio.sleep(ROUND_INTERVAL if number else 0)
            await asyncio.gather(*(self._run_round(node_id, connect=False) for node_id in pending))
        close = replace(self._probe, close=True)
        await asyncio.gather(*(self._request(node_id, close) for node_id in self._results.reports))
        return self._failures

    async def _run_round(self, node_id: str, *, connect: bool) -> None:
        results = self._results
        peers = results.build_probe_peers(node_id, connect=connect)
        probe = replace(self._probe, peers=peers, source_address=results.nodes[node_id].status.addr)
        response = await self._request(node_id, probe)
        if response.data_path is None:
            results.reports.pop(node_id, None)
            self._failures[node_id] = response.error or "its manager runs an older version of Shoal"
        else:
            results.reports[node_id] = response.data_path
            results.connect_errors |= {
                (node_id, peer): text for peer, text in response.data_path.connect_errors.items()
            }

    async def _request(self, node_id: str, probe: DataPathProbe) -> wire.NetworkReport:
        try:
            async with self._slots, asyncio.timeout(REQUEST_TIMEOUT):
                return await self._send(node_id, wire.NetworkRequest(id="", data_path=probe))
        except ShoalError as error:
            return wire.NetworkReport(id="", error=error.message)
        except TimeoutError:
            return wire.NetworkReport(id="", error=f"the node did not respond within {REQUEST_TIMEOUT:.0f} seconds")
