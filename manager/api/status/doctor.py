"""Endpoints for `shoal doctor` and `shoal network doctor`.

Both collect a report from every node. `shoal doctor` adds the managers' findings and advice.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Hashable, Iterator, Sequence
from functools import partial

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import Forbidden, NotFound, ShoalError
from common.model import Network, Node
from common.net.connect import try_connect
from common.protocol import doctor, wire
from common.protocol.checkup import (
    CLUSTER_CHECKUP_PATH,
    UNKNOWN,
    CheckupRequest,
    ClusterCheckup,
    DoctorFinding,
    await_doctor_check,
    clock_skew_findings,
    network_finding,
    run_doctor_check,
)
from common.protocol.doctor import UnreachableNode
from manager.api.base import Endpoints
from manager.api.data_path.findings import peer_port_finding
from manager.api.data_path.runner import check_data_path
from manager.api.web.web_doctor import check_web_routes
from manager.auth.ca.authorizer import PEER_KEY, is_manager_request
from manager.context import Context
from manager.findings.disks import repeats_disk_finding
from manager.findings.finder import create_finder, list_production_subjects
from manager.findings.finding import Finding
from manager.findings.nodes import address_findings
from manager.findings.store import add_store_failure, check_store
from manager.scheduling.allocator.nodes import NodeAddressChecker
from manager.state.lookup import find_object, node_name, require_object
from manager.state.web.web_certificates import get_web_config
from manager.store.base import StoreView

NodeResponse = wire.NetworkReport | UnreachableNode
MAX_CONCURRENT_NODES = 50


class DoctorApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post(CLUSTER_CHECKUP_PATH, self.run_checks)]

    async def run_checks(self, request: web.Request) -> web.Response:
        """Run all checks. An unavailable store is reported as a finding."""
        body = await http.read_json(request, CheckupRequest)
        store_failure = await check_store(self._context)
        view = self._context.view
        if body.repair and not is_manager_request(request, view):
            raise Forbidden("a worker can only repair itself: run this on a manager to repair all nodes")
        if body.data_path_nodes:
            return http.json_response(await self._verify_data_path(body.data_path_nodes))
        if store_failure:
            return http.json_response(await self._check_without_store(request, store_failure))

        nodes = [node for node in view.all(Node) if node.status.state != "down"]
        slots = asyncio.Semaphore(MAX_CONCURRENT_NODES)
        web_findings, responses, data_path = await asyncio.gather(
            await_doctor_check("web routes", check_web_routes(view, nodes, self._context.hostname_checker)),
            asyncio.gather(*(self._check_node(node, body, slots) for node in nodes)),
            check_data_path(view, nodes, self._context.dispatcher.check_node_network),
        )

        # The findings come last, because they include the results of the DNS checks.
        findings = [*await self._check_state(), *web_findings]
        unreachable = {}
        for node, response in zip(nodes, responses, strict=True):
            if isinstance(response, UnreachableNode):
                unreachable[node.id] = _unreachable_finding(response)
            else:
                distinct = (finding for finding in response if not repeats_disk_finding(node, finding.text))
                findings += [replace(finding, node=node_name(node)) for finding in distinct]
        silent = {finding.node for finding in unreachable.values()}
        findings += [finding for finding in data_path.findings if finding.node not in silent]
        checked = [node for node in nodes if node.id not in unreachable]
        findings += await check_peer_ports([node for node in checked if node.id not in data_path.probed], slots)
        names = sorted(map(node_name, checked))
        return http.json_response(ClusterCheckup(nodes=names, findings=findings, unreachable=unreachable))

    async def _check_without_store(self, request: web.Request, failure: Finding) -> ClusterCheckup:
        """Query no node, because sessions need the store. The caller's node is listed as unreachable, so it checks itself."""
        peer = request.get(PEER_KEY)
        node_id = peer.node_id if peer else self._context.node_id
        findings = await self._check_state(failure)
        return ClusterCheckup(nodes=[], findings=findings, unreachable={node_id: failure.to_doctor_finding()})

    async def _check_state(self, store_failure: Finding | None = None) -> list[DoctorFinding]:
        return await asyncio.to_thread(self._list_findings, self._context.store.frozen_view(), store_failure)

    def _list_findings(self, view: StoreView, store_failure: Finding | None) -> list[DoctorFinding]:
        """Return the findings and the advice. A check that raises does not hide the others."""
        finder = create_finder(self._context, view)
        checks = [finder.check_cluster, finder.list_advice]
        checks += (partial(finder.check_subject, subject) for subject in list_production_subjects(view))
        first: dict[Hashable, Finding] = {}

        def check_cluster(check: Callable[[], list[Finding]]) -> list[DoctorFinding]:
            findings = add_store_failure(check(), store_failure)
            return [first.setdefault(finding.identity, finding).to_doctor_finding() for finding in findings]

        return [*dict.fromkeys(finding for check in checks for finding in run_doctor_check(check_cluster, check))]

    async def _verify_data_path(self, references: Sequence[str]) -> ClusterCheckup:
        """Test only the addresses and data path of these nodes. A cluster's only node has no data path, and counts as verified."""
        view = self._context.view
        nodes = [*{node.id: node for node in (require_object(view, Node, name) for name in references)}.values()]
        probed, findings = await check_data_path(view, nodes, self._context.dispatcher.check_node_network)
        names = sorted(node_name(node) for node in nodes if node.id in probed or view.count(Node) == 1)
        addresses = NodeAddressChecker(view)
        warnings = [finding.to_doctor_finding() for node in nodes for finding in address_findings(node, addresses)]
        return ClusterCheckup(nodes=names, findings=[*findings, *warnings])

    async def _check_node(
        self, node: Node, body: CheckupRequest, slots: asyncio.Semaphore
    ) -> Sequence[DoctorFinding] | UnreachableNode:
        dns_provider = get_web_config(self._context.view).dns if node.spec.role == "manager" else ""
        request = wire.NetworkRequest(id="", repair=body.repair, all_checks=True, dns_provider=dns_provider)
        async with slots:
            sent_at = time.time()
            report = await request_node_report(self._context, node, request)
            if isinstance(report, UnreachableNode):
                return report
            return [*findings_from_report(report, sent_at, time.time())]


def _unreachable_finding(node: UnreachableNode) -> DoctorFinding:
    text = f"failed to query this node: {node.reason}"
    hint = "try again; if the problem persists, run `systemctl status shoald` and `journalctl -u shoald` on that node"
    return DoctorFinding(level=UNKNOWN, topic="nodes", text=text, next=hint, node=node.node)


async def check_peer_ports(nodes: Sequence[Node], slots: asyncio.Semaphore) -> list[DoctorFinding]:
    """Connect from this manager to the peer ports of nodes that the data path test did not cover."""

    async def check(node: Node, address: str) -> DoctorFinding | None:
        async with slots:
            error = await try_connect(address)
        return peer_port_finding(node_name(node), address, "the manager", error) if error else None

    checks = (check(node, address) for node in nodes if (address := node.description.peer_address))
    return [*filter(None, await asyncio.gather(*checks))]


def findings_from_report(report: wire.NetworkReport, sent_at: float, received_at: float) -> Iterator[DoctorFinding]:
    """Convert a node's report to findings. `sent_at` and `received_at` are the request and response times on this manager's clock."""
    yield from report.findings
    yield from map(network_finding, report.differences)
    if report.error:
        yield DoctorFinding(
            level=UNKNOWN, topic="network", text=report.error, next="check `journalctl -u shoald` on that node"
        )
    yield from clock_skew_findings(report.finished_at - received_at, sent_at - report.started_at)


class NetworkDoctorApi(Endpoints):
    """Serves `network doctor`, which compares each node's kernel network state with the desired state."""

    def routes(self) -> list[web.RouteDef]:
        return [web.post(doctor.CLUSTER_DOCTOR_PATH, self.diagnose)]

    async def diagnose(self, request: web.Request) -> web.Response:
        body = await http.read_json(request, doctor.NetworkDiagnosisRequest)
        await self._context.store.barrier()
        view = self._context.view
        if body.repair and not is_manager_request(request, view):
            raise Forbidden("a worker can only repair its own network: run this on a manager to repair all nodes")
        nodes = sorted(view.all(Node), key=node_name)
        slots = asyncio.Semaphore(MAX_CONCURRENT_NODES)
        responses = await asyncio.gather(*(self._diagnose_node(node, body, slots) for node in nodes))
        reported = {
            name for response in responses if isinstance(response, wire.NetworkReport) for name in response.networks
        }
        for reference in body.networks:
            if reference not in reported and find_object(view, Network, reference) is None:
                raise NotFound(f"network {reference} not found", ("network", reference))
        return http.json_response(_merge_reports(nodes, responses))

    async def _diagnose_node(
        self, node: Node, body: doctor.NetworkDiagnosisRequest, slots: asyncio.Semaphore
    ) -> NodeResponse:
        if node.status.state == "down":
            return UnreachableNode(node=node_name(node), reason="node is down")
        async with slots:
            request = wire.NetworkRequest(id="", networks=body.networks, repair=body.repair)
            report = await request_node_report(self._context, node, request)
        error = isinstance(report, wire.NetworkReport) and report.error
        return UnreachableNode(node=node_name(node), reason=error) if error else report


async def request_node_report(context: Context, node: Node, request: wire.NetworkRequest) -> NodeResponse:
    """Request a report from a node. Even a reachable node may report an error instead of network results."""
    try:
        return await context.dispatcher.check_node_network(node.id, request)
    except ShoalError as error:
        return UnreachableNode(node=node_name(node), reason=error.message)


def _merge_reports(nodes: Sequence[Node], responses: Sequence[NodeResponse]) -> doctor.NetworkDiagnosis:
    reports = [(node_name(n), r) for n, r in zip(nodes, responses, strict=True) if isinstance(r, wire.NetworkReport)]
    return doctor.NetworkDiagnosis(
        nodes=[name for name, _ in reports],
        differences=[replace(diff, node=name) for name, report in reports for diff in report.differences],
        unreachable=[response for response in responses if isinstance(response, UnreachableNode)],
    )
