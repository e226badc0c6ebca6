"""Endpoints for `shoal doctor` and `shoal network doctor`.

Both collect a report from every node. `shoal doctor` also runs the cluster-wide checks.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import Forbidden, NotFound, ShoalError, Unavailable
from common.model import Network, Node
from common.protocol import doctor, wire
from common.protocol.checkup import (
    CLUSTER_CHECKUP_PATH,
    UNKNOWN,
    WARNING,
    CheckupRequest,
    ClusterCheckup,
    Finding,
    await_check,
    clock_skew_findings,
    network_finding,
    run_check,
)
from common.protocol.doctor import UnreachableNode
from manager.api.cluster_checks import CHECKS, ClusterState
from manager.api.context import Context, Endpoints
from manager.api.web_doctor import check_web_routes
from manager.auth.ca.authorizer import is_manager_request
from manager.state.lookup import find_object, node_name

READ_BARRIER_TIMEOUT = 2.0  # seconds
CONNECT_TIMEOUT = 2.0
NodeResponse = wire.NetworkReport | UnreachableNode
MAX_CONCURRENT_NODES = 50  # nodes queried in parallel


class DoctorApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post(CLUSTER_CHECKUP_PATH, self.run_checks)]

    async def run_checks(self, request: web.Request) -> web.Response:
        """Run all checks. This also works without a leader, which is reported as a finding."""
        wish = await http.read_json(request, CheckupRequest)
        with suppress(Unavailable, TimeoutError):
            async with asyncio.timeout(READ_BARRIER_TIMEOUT):
                await self._context.store.barrier()
        view = self._context.view
        if wish.repair and not is_manager_request(request, view):
            raise Forbidden("a worker can repair itself only")
        group = self._context.group
        known = ClusterState(view, any(member.leader for member in group.members()), group.votes)
        found = [finding for check in CHECKS for finding in run_check(check, known)]
        nodes = [node for node in view.all(Node) if node.status.state != "down"]
        free = asyncio.Semaphore(MAX_CONCURRENT_NODES)
        outside, answers = await asyncio.gather(
            await_check("web addresses", check_web_routes(view, nodes, self._context.names)),
            asyncio.gather(*(self._check_node(node, wish, free) for node in nodes)),
        )
        silent, found = {}, [*found, *outside]
        for node, answer in zip(nodes, answers, strict=True):
            if isinstance(answer, UnreachableNode):
                silent[node.id] = _unreachable_finding(answer)
            else:
                found += [replace(finding, node=node_name(node)) for finding in answer]
        heard = sorted(node_name(node) for node in nodes if node.id not in silent)
        return http.json_response(ClusterCheckup(nodes=heard, findings=found, silent=silent))

    async def _check_node(
        self, node: Node, wish: CheckupRequest, free: asyncio.Semaphore
    ) -> Sequence[Finding] | UnreachableNode:
        async with free:
            asked = time.time()
            report = await request_node_report(
                self._context, node, wire.NetworkRequest(id="", repair=wish.repair, whole=True)
            )
            if isinstance(report, UnreachableNode):
                return report
            found = [*findings_from_report(report, asked, time.time())]
            return [*found, *await check_peer_port(node.description.peers)]


def _unreachable_finding(node: UnreachableNode) -> Finding:
    text = f"this node could not be asked: {node.reason}"
    step = "run this again; if it stays so, `systemctl status shoald` and `journalctl -u shoald` there"
    return Finding(level=UNKNOWN, topic="nodes", text=text, next=step, node=node.node)


async def check_peer_port(peers: str) -> list[Finding]:
    """Check that this manager can connect to a node's peer port (host:port), which serves images and container access."""
    host, _, port = peers.rpartition(":")
    if not host:
        return []
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT):
            _, writer = await asyncio.open_connection(host.strip("[]"), int(port))
        writer.transport.abort()
    except (OSError, TimeoutError) as error:
        text = f"the manager has no connection to port {port} of this node: {str(error) or 'no answer'}"
        step = f"open port {port}/TCP for all nodes; until then managers do not reach its tasks' containers"
        if isinstance(error, ConnectionRefusedError):
            step = f"nothing listens at {peers}: `journalctl -u shoald` there says why, and `systemctl restart shoald` tries it again"
        return [Finding(level=WARNING, topic="ports", text=text, next=step)]
    return []


def findings_from_report(report: wire.NetworkReport, asked: float, answered: float) -> Iterator[Finding]:
    """Convert a node's report to findings. `asked` and `answered` are the request and response times on this manager's clock."""
    yield from report.findings
    yield from map(network_finding, report.differences)
    if report.error:
        yield Finding(level=UNKNOWN, topic="network", text=report.error, next="`journalctl -u shoald` there")
    if report.ended:
        yield from clock_skew_findings(report.ended - answered, asked - report.began)
    else:
        text = "only the network of this node was looked at: it runs an older Shoal"
        yield Finding(level=UNKNOWN, topic="versions", text=text, next="upgrade it: docs/upgrade.md")


class NetworkDoctorApi(Endpoints):
    """Serves `network doctor`, which compares each node's kernel network state with the desired state."""

    def routes(self) -> list[web.RouteDef]:
        return [web.post(doctor.CLUSTER_DOCTOR_PATH, self.diagnose)]

    async def diagnose(self, request: web.Request) -> web.Response:
        wish = await http.read_json(request, doctor.DiagnosisRequest)
        await self._context.store.barrier()
        view = self._context.view
        if wish.repair and not is_manager_request(request, view):
            raise Forbidden("a worker can repair its own network only: run this on a manager to repair all nodes")
        nodes = sorted(view.all(Node), key=node_name)
        free = asyncio.Semaphore(MAX_CONCURRENT_NODES)
        answers = await asyncio.gather(*(self._diagnose_node(node, wish, free) for node in nodes))
        known = {name for answer in answers if isinstance(answer, wire.NetworkReport) for name in answer.networks}
        for reference in wish.networks:
            if reference not in known and find_object(view, Network, reference) is None:
                raise NotFound(f"network {reference} not found", ("network", reference))
        return http.json_response(_merge_reports(nodes, answers))

    async def _diagnose_node(self, node: Node, wish: doctor.DiagnosisRequest, free: asyncio.Semaphore) -> NodeResponse:
        if node.status.state == "down":
            return UnreachableNode(node=node_name(node), reason="it is down")
        async with free:
            request = wire.NetworkRequest(id="", networks=wish.networks, repair=wish.repair)
            report = await request_node_report(self._context, node, request)
        failed = isinstance(report, wire.NetworkReport) and report.error
        return UnreachableNode(node=node_name(node), reason=failed) if failed else report


async def request_node_report(context: Context, node: Node, request: wire.NetworkRequest) -> NodeResponse:
    """Request a report from a node. A report that arrives may still contain an error instead of network results."""
    try:
        return await context.dispatcher.check_node_network(node.id, request)
    except ShoalError as error:
        return UnreachableNode(node=node_name(node), reason=error.message)


def _merge_reports(nodes: Sequence[Node], answers: Sequence[NodeResponse]) -> doctor.Diagnosis:
    reports = [(node_name(n), a) for n, a in zip(nodes, answers, strict=True) if isinstance(a, wire.NetworkReport)]
    return doctor.Diagnosis(
        nodes=[name for name, _ in reports],
        differences=[replace(found, node=name) for name, report in reports for found in report.differences],
        unreachable=[answer for answer in answers if isinstance(answer, UnreachableNode)],
    )
