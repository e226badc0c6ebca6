"""Serves `GET /shoal/v1/address`, the TCP address of this daemon to put in users' CLI contexts."""

from __future__ import annotations

from aiohttp import web

from common.api import http
from common.responses.nodes import AddressJson
from common.settings import DaemonSettings
from common.text.addresses import join_host_port, split_address
from worker.api.cluster_listener import ClusterApiListener
from worker.membership.membership import NodeMembership

ADDRESS_PATH = "/shoal/v1/address"
_WILDCARD_ADDRESSES = ("0.0.0.0", "::")


def routes(settings: DaemonSettings, membership: NodeMembership, listener: ClusterApiListener) -> list[web.RouteDef]:
    async def address(_: web.Request) -> web.Response:
        """Return the address as `Host`, which is "" if the daemon does not listen on TCP. `IsConfigured`: it is from the settings."""
        configured = advertised_tcp_host(settings, membership)
        response: AddressJson = {
            "Host": configured or listener.url,
            "IsConfigured": bool(configured),
            "IsListening": listener.is_listening,
            "ListenError": listener.listen_error,
        }
        return http.json_response(response)

    return [web.get(ADDRESS_PATH, address, allow_head=False)]


def advertised_tcp_host(settings: DaemonSettings, membership: NodeMembership) -> str:
    for host in settings.hosts:
        bound, port = split_address(host.removeprefix("tcp://"))
        if host.startswith("tcp://"):
            address = membership.swarm_info()["NodeAddr"] if bound in _WILDCARD_ADDRESSES else bound
            return f"tcp://{join_host_port(next(iter(settings.tls_names), address), int(port))}"
    return ""
