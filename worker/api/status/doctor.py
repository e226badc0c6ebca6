"""Serves `POST /shoal/v1/doctor`, which compares every node's network with its desired state, from any node."""

from __future__ import annotations

from functools import partial

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import Forbidden, NotFound, ShoalError, Unavailable
from common.identity.client import RequestTimeout
from common.protocol.doctor import (
    CLUSTER_DOCTOR_PATH,
    DOCTOR_PATH,
    NetworkDiagnosis,
    NetworkDiagnosisRequest,
    UnreachableNode,
)
from worker.host import host
from worker.membership.manager_api import LocalManagerClient
from worker.network.assembly.networks import LocalNetworkManager

CLUSTER_CHECK_TIMEOUT = 70.0  # seconds; the managers time out a hung node after 60


def routes(networks: LocalNetworkManager, manager: LocalManagerClient) -> list[web.RouteDef]:
    return [web.post(DOCTOR_PATH, partial(_diagnose_cluster, networks, manager))]


async def _diagnose_cluster(
    networks: LocalNetworkManager, manager: LocalManagerClient, request: web.Request
) -> web.Response:
    """`POST /shoal/v1/doctor`: Reports where the nodes' actual network configuration differs from the desired one. Body:
    `{"Networks": [], "Repair": false}`; an empty list means all networks.
    """
    body = await http.read_json(request, NetworkDiagnosisRequest)
    try:
        return http.json_response(
            msgspec.json.decode(
                await manager.call_any("POST", CLUSTER_DOCTOR_PATH, body, RequestTimeout(CLUSTER_CHECK_TIMEOUT)),
                type=NetworkDiagnosis,
            )
        )
    except (Forbidden, Unavailable) as error:
        return http.json_response(await _diagnose_local_node(networks, body, error))


async def _diagnose_local_node(
    networks: LocalNetworkManager, request: NetworkDiagnosisRequest, error: ShoalError
) -> NetworkDiagnosis:
    """Diagnose only this node. Used if no manager responds, or this node is not allowed to repair other nodes."""
    reason = error.message if isinstance(error, Forbidden) else f"no manager is reachable: {error.message}"
    names, differences = await networks.diagnose(request.networks, repair=request.repair)
    if request.networks and not names:
        raise NotFound(
            f"network {request.networks[0]} not found on this node, and other nodes were not checked: {reason}"
        )
    hostname = host.hostname()
    return NetworkDiagnosis(
        nodes=[hostname],
        differences=[replace(difference, node=hostname) for difference in differences],
        unreachable=[UnreachableNode(node="all other nodes", reason=reason)],
    )
