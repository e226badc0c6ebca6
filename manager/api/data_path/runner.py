"""Runs a data path test. common/protocol/data_path.py describes the protocol.

The work is bounded: a test covers a limited number of nodes, each with a fixed number of peers, for a fixed number of rounds.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from typing import NamedTuple

from msgspec.structs import replace

from common.errors import ShoalError
from common.model import Network, Node
from common.protocol import wire
from common.protocol.checkup import UNKNOWN, DoctorFinding
from common.protocol.data_path import DataPathProbe, DataPathReport
from manager.api.data_path.findings import DATA_PATH, diagnose_data_path
from manager.api.data_path.links import DataPathResults, largest_network_mtu, select_peers
from manager.state.lookup import node_name
from manager.state.network_defaults import cluster_settings, switch_networks
from manager.store.base import StoreView

MAX_PROBED_NODES = 200
MAX_CONCURRENT_REQUESTS = 100
MAX_SENDING_ROUNDS = 8
# WireGuard retries a failed handshake after 5 seconds, and replaces a session that works in only one direction after 15.
MAX_ENCRYPTED_ROUNDS = 75
MAX_DURATION = 45.0  # seconds; slow rounds must end before the doctor's request times out
ROUND_INTERVAL = 0.3  # seconds for packets to arrive
REQUEST_TIMEOUT = 10.0  # seconds
_PROBE_VNIS = range(0xF00000, 0xFFFFFE, 2)  # above those that the allocator picks; a test also uses the next VNI

SendRequest = Callable[[str, wire.NetworkRequest], Awaitable[wire.NetworkReport]]


class DataPathCheckup(NamedTuple):
    """Holds the last report of each node that was tested, by node ID, and the findings."""

    probed: Mapping[str, DataPathReport]
    findings: list[DoctorFinding]


async def check_data_path(
    view: StoreView,
    focus: Sequence[Node],
    send: SendRequest,
    *,
    planned_encryption: bool | None = None,
    keep_open: AsyncExitStack | None = None,
) -> DataPathCheckup:
    """Test the links between the `focus` nodes and other nodes. `send` queries a node by ID, and raises ShoalError on failure.

    With `planned_encryption`, test the links that the networks would use with that cluster setting. With `keep_open`, the
    test's tunnels remain until that stack is closed.
    """
    if view.count(Node) < 2:
        return DataPathCheckup({}, [])
    findings = [*_skipped_node_findings(focus)]
    focus_ids = {node.id for node in focus}
    candidates = [node for node in view.all(Node) if not _skip_reason(node)]
    random.shuffle(candidates)  # repeated tests cover different pairs
    candidates.sort(key=lambda node: node.id not in focus_ids)
    nodes = {node.id: node for node in candidates[:MAX_PROBED_NODES]}
    if omitted := sum(node.id in focus_ids for node in candidates[MAX_PROBED_NODES:]):
        text = f"the data path was probed on a random sample of {MAX_PROBED_NODES} nodes, which leaves out {omitted}"
        findings.append(DoctorFinding(level=UNKNOWN, topic=DATA_PATH, text=text, next="run again for another sample"))
    cluster = cluster_settings(view)
    networks = {network.id: network for network in view.all(Network)}
    if planned_encryption is not None:
        cluster = replace(cluster, data_path_encryption=planned_encryption)
        networks |= {network.id: network for network in switch_networks(view, encrypted=planned_encryption)}
    results = DataPathResults(
        nodes,
        select_peers([*nodes], focus_ids),
        plain_limit=largest_network_mtu(networks.values(), encrypted=False),
        encrypted_limit=largest_network_mtu(networks.values(), encrypted=True),
        opens_tunnels=cluster.data_path_encryption,
    )

    rounds = _ProbeRounds(results, cluster.data_path_port, send)
    failures = await rounds.run()
    findings += [_not_probed(nodes[id], reason, "run `shoal doctor` again") for id, reason in failures.items()]
    findings += diagnose_data_path(results, cluster.data_path_port)
    if keep_open is None:
        await rounds.close()
    else:
        keep_open.push_async_callback(rounds.close)
    probed = {node_id: report for node_id, report in results.reports.items() if results.responding_peers(node_id)}
    return DataPathCheckup(probed, findings)


async def query_network_encryption(node_id: str, send: SendRequest) -> Mapping[str, bool | None] | None:
    """Return the node's `DataPathReport.network_encryption`, or None if it does not respond."""
    no_test = DataPathProbe(vni=0, port=0, close=True)
    with suppress(ShoalError, TimeoutError):
        async with asyncio.timeout(REQUEST_TIMEOUT):
            response = await send(node_id, wire.NetworkRequest(id="", data_path=no_test))
        return response.data_path.network_encryption if response.data_path else None
    return None


def _skip_reason(node: Node) -> tuple[str, str] | None:
    """Return why the node cannot take part and the next step, or None if it can."""
    if node.status.state != "ready":
        return "the node is not ready", "check `shoal node ls`"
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
        deadline = time.monotonic() + MAX_DURATION
        for number in range(MAX_ENCRYPTED_ROUNDS):
            pending = self._results.nodes_with_missing_packets(encrypted_only=number >= MAX_SENDING_ROUNDS)
            if not pending or time.monotonic() > deadline:
                break
            await asyncio.sleep(ROUND_INTERVAL if number else 0)
            await asyncio.gather(*(self._run_round(node_id, connect=False) for node_id in pending))
        return self._failures

    async def close(self) -> None:
        close = replace(self._probe, close=True)
        await asyncio.gather(*(self._request(node_id, close) for node_id in self._results.reports))

    async def _run_round(self, node_id: str, *, connect: bool) -> None:
        results = self._results
        peers = results.build_probe_peers(node_id, connect=connect)
        probe = replace(self._probe, peers=peers, source_address=results.nodes[node_id].status.addr)
        response = await self._request(node_id, probe)
        if response.data_path is None:
            results.reports.pop(node_id, None)
            self._failures[node_id] = response.error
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
