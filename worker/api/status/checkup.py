"""Serves `POST /shoal/v1/checkup` and `POST /shoal/v1/repair`, which diagnose and repair the cluster and all its nodes from any node."""

from __future__ import annotations

import asyncio

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import Forbidden, InvalidArgument, NotFound, ShoalError, Unavailable
from common.identity.client import RequestTimeout
from common.protocol.checkup import (
    CHECKUP_PATH,
    CLUSTER_CHECKUP_PATH,
    ERROR,
    REPAIR_PATH,
    UNKNOWN,
    CheckupRequest,
    ClusterCheckup,
    DoctorFinding,
    network_finding,
    sort_findings,
)
from common.protocol.checkup import CheckupReport as CheckupResponse
from common.protocol.wire import NetworkRequest
from worker.agent.status.diagnosis import build_doctor_report
from worker.api.diagnostics.runner import NodeDoctor
from worker.host import host
from worker.membership.manager_api import LocalManagerClient
from worker.network.assembly.networks import LocalNetworkManager

CLUSTER_CHECK_TIMEOUT = 70.0  # seconds; the managers time out a hung node after 60


def routes(networks: LocalNetworkManager, manager: LocalManagerClient, checker: NodeDoctor) -> list[web.RouteDef]:
    async def check(request: web.Request) -> web.Response:
        """`POST /shoal/v1/checkup`: Returns the findings of `shoal doctor`, most severe first. `level` is `error`, `warning`,
        `unknown` (could not be checked) or `repaired`. The body `{"DataPathNodes": ["worker1"]}` tests only those nodes' links.
        """
        body = await http.read_json(request, CheckupRequest)
        if body.repair:
            raise InvalidArgument(
                f"a checkup no longer repairs: upgrade the client and run `shoal doctor --repair`, or call POST {REPAIR_PATH}"
            )
        return await _run_checkup(networks, manager, checker, body)

    async def repair(_: web.Request) -> web.Response:
        """`POST /shoal/v1/repair`: Responds like `checkup`, but also repairs what is safe to fix."""
        return await _run_checkup(networks, manager, checker, CheckupRequest(repair=True))

    return [web.post(CHECKUP_PATH, check), web.post(REPAIR_PATH, repair)]


async def _run_checkup(
    networks: LocalNetworkManager, manager: LocalManagerClient, checker: NodeDoctor, body: CheckupRequest
) -> web.Response:
    try:
        if checker.membership.is_refused and manager.has_local_manager:  # the local manager's state is stale
            raise Forbidden("its manager is not a member of the cluster")
        async with asyncio.timeout(CLUSTER_CHECK_TIMEOUT):
            data = await manager.call_any(
                "POST", CLUSTER_CHECKUP_PATH, body, RequestTimeout(CLUSTER_CHECK_TIMEOUT), wait=False
            )
        result = msgspec.json.decode(data, type=ClusterCheckup)
        nodes, findings = result.nodes, result.findings
        if result.unreachable.pop(checker.membership.node_id, None):
            nodes, findings = [*nodes, host.hostname()], [*findings, *await _check_local_node(networks, checker, body)]
        findings = [*findings, *result.unreachable.values()]
    except (Forbidden, NotFound, TimeoutError, Unavailable) as error:
        if body.data_path_nodes:  # only a manager can run this test
            raise Unavailable("the data path test timed out") if isinstance(error, TimeoutError) else error from None
        nodes = [host.hostname()]
        findings = [*await _check_local_node(networks, checker, body), _unchecked_nodes_finding(error)]
    return http.json_response(CheckupResponse(nodes=sorted(nodes), findings=sort_findings(findings)))


async def _check_local_node(
    networks: LocalNetworkManager, checker: NodeDoctor, request: CheckupRequest
) -> list[DoctorFinding]:
    """Diagnose only this node. Used if no manager can reach the node, or the cluster-wide check is denied or fails."""
    report = await build_doctor_report(
        networks, NetworkRequest(id="", repair=request.repair, all_checks=True), "", _no_wait, checker.run_checks
    )
    hostname = host.hostname()
    findings = [*report.findings, *map(network_finding, report.differences)]
    if report.error:
        findings.append(DoctorFinding(level=UNKNOWN, topic="network", text=report.error))
    return [replace(finding, node=hostname) for finding in findings]


def _unchecked_nodes_finding(error: ShoalError | TimeoutError) -> DoctorFinding:
    """Explain why the other nodes were not checked. An unreachable manager is an error, because this node then gets no tasks."""
    if isinstance(error, TimeoutError):
        error = Unavailable(f"timed out after {CLUSTER_CHECK_TIMEOUT:.0f} seconds")
    level = UNKNOWN
    if isinstance(error, Forbidden | NotFound):
        text, step = f"only this node was checked: {error.message}", "run `shoal doctor` on a manager"
    else:
        text, step = (
            f"only this node was checked: no manager is reachable: {error.message}",
            "check the Swarm section of `shoal info`; if the managers have new addresses, run `shoal swarm join MANAGER` here",
        )
        level = ERROR
        if "certificate is not yet valid" in error.message or "certificate has expired" in error.message:
            step = "run `date` on both machines: one of the clocks may be wrong"
    return DoctorFinding(level=level, topic="managers", text=text, next=step)


async def _no_wait() -> None:
    """Do nothing: without a manager, there are no assignments to wait for."""
