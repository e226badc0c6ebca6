"""Enables the cluster's TCP API for the dashboard, and reports whether each manager actually serves it."""

from __future__ import annotations

from typing import Any

import msgspec
from aiohttp import web

from common.api import http
from common.errors import ShoalError
from common.model.base import Spec
from common.net.tunnel_api import LOCATE_PATH, NodeLocation
from common.protocol import node_access
from common.protocol.node_access import REMOTE_ACCESS_PATH
from common.responses.nodes import AddressJson
from common.responses.users import ListenerState, ManagerListenerJson, RemoteAccessJson
from worker.api.cluster.address import ADDRESS_PATH
from worker.api.cluster.connect_commands import format_connect_commands
from worker.api.tunnel.pool import NodeTunnelPool
from worker.membership.manager_api import LocalManagerClient

_MANAGER_QUERY_TIMEOUT = 3.0  # seconds


class EnableRemoteAccessRequest(Spec, frozen=True, kw_only=True):
    port: int | None = None


class RemoteAccessEndpoints:
    def __init__(self, manager: LocalManagerClient, pool: NodeTunnelPool) -> None:
        self._manager = manager
        self._pool = pool

    def routes(self) -> list[web.RouteDef]:
        return [web.get(REMOTE_ACCESS_PATH, self._inspect), web.post(REMOTE_ACCESS_PATH, self._enable)]

    async def _enable(self, request: web.Request) -> web.Response:
        """Send the update that `shoal cluster api enable` sends, as the caller.

        `POST /shoal/v1/cluster/api`: Enables each manager's TCP API, on an optional `Port`.
        """
        body = await http.read_json(request, EnableRemoteAccessRequest)
        swarm = await self._query_manager("/swarm")
        port = node_access.choose_api_port(swarm["Spec"], body.port)
        spec = node_access.with_api_port(swarm["Spec"], port)
        await self._manager.call(
            "POST", "/swarm/update", spec, version=str(swarm["Version"]["Index"]), openApiPort="true"
        )
        return http.empty_response()

    async def _inspect(self, request: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/api`: Reports the `State` of each manager's [TCP API](users.md#the-tcp-api). `user=NAME` adds
        the `ConnectCommands` for that user.
        """
        swarm = await self._query_manager("/swarm")
        enabled_port = node_access.parse_api_port(swarm["Spec"].get("Labels") or {})
        port = node_access.choose_api_port(swarm["Spec"])
        managers = await self._list_listeners(port, enabled_port)
        response: RemoteAccessJson = {"IsEnabled": bool(enabled_port), "Port": port, "Managers": managers}

        user = request.query.get("user")
        if user and managers:
            listening = (manager for manager in managers if manager["State"] == "listening")
            host = next(listening, managers[0])["Host"]
            roots = swarm["TLSInfo"].get("TrustRoot", "")
            response["ConnectCommands"] = format_connect_commands(user, host, swarm["ID"], roots)
        return http.json_response(response)

    async def _list_listeners(self, port: int, enabled_port: int) -> list[ManagerListenerJson]:
        nodes = await self._query_manager("/nodes")
        expected_urls = {node["ID"]: _expected_url(node, port) for node in nodes if node.get("ManagerStatus")}
        locations = msgspec.convert(await self._query_manager(LOCATE_PATH), list[NodeLocation])
        managers = [location for location in locations if location.node_id in expected_urls]

        listeners: list[ManagerListenerJson] = []
        for manager, report in await self._pool.get_json_from_nodes(managers, ADDRESS_PATH, _MANAGER_QUERY_TIMEOUT):
            state, reason = classify_listener(report, enabled_port)
            host = report["Host"] if state in ("listening", "failed") else expected_urls[manager.node_id]
            listeners.append(
                {"ID": manager.node_id, "Name": manager.host, "Host": host, "State": state, "Reason": reason}
            )
        return sorted(listeners, key=lambda listener: listener["Name"])

    async def _query_manager(self, path: str) -> Any:
        self._manager.require_local_manager()
        return msgspec.json.decode(await self._manager.call("GET", path))


def _expected_url(node: dict[str, Any], port: int) -> str:
    host = node_access.find_api_host(node["Spec"].get("Labels") or {}, node["ManagerStatus"].get("Addr", ""))
    return node_access.format_api_url(host, port)


def classify_listener(report: AddressJson | ShoalError, enabled_port: int) -> tuple[ListenerState, str]:
    """Return a manager's state and its reason. `enabled_port` is 0 if the cluster's TCP API is disabled."""
    if isinstance(report, ShoalError):
        return "unknown", report.message

    if not report.get("IsConfigured"):
        if not enabled_port:
            return "disabled", ""
        if not report["Host"].endswith(f":{enabled_port}"):
            return "starting", ""  # the report is about the previous port
    if report.get("IsListening"):
        return "listening", ""
    if error := report.get("ListenError"):
        return "failed", error
    return "starting", ""
