"""Probes whether an address reaches this cluster's proxies, which respond with a marker unique to the cluster.

A router or load balancer in front of the nodes passes the probe if it forwards to them.
"""

from __future__ import annotations

import asyncio
import errno
import os
import ssl
from collections.abc import Mapping, Sequence
from ipaddress import ip_address, ip_network
from typing import NamedTuple

from common.model import Cluster, Node, WebConfig
from common.model.web import HTTP_PORT, HTTPS_PORT, ProxyListenConfig
from common.net import tls_trust
from common.net.error_messages import describe_request_error
from common.text.addresses import bracket_ipv6
from common.version import VERSION
from common.web.service_routes import CLUSTER_PROBE_PATH, DASHBOARD_PROBE_SCHEME, PROBE_SCHEME_HEADER
from manager.dispatcher.proxy_config import cluster_probe_token
from manager.state.lookup import node_name
from manager.store.base import StoreView

PROBE_TIMEOUT = 4.0  # seconds per probe
_PROBE_REQUEST = (
    f"GET {CLUSTER_PROBE_PATH} HTTP/1.1\r\nHost: {{}}\r\nUser-Agent: shoal/{VERSION}\r\nConnection: close\r\n\r\n"
)
_MAX_RESPONSE_BYTES = 16384


class ProbeResult(NamedTuple):
    """Holds the response to a probe. `error` is "" if it came from one of the cluster's proxies."""

    error: str = ""
    port: int = 0
    response: str = ""

    @property
    def status(self) -> str:
        return self.response.partition(" ")[2][:3]

    @property
    def is_from_cloudflare(self) -> bool:
        return self._has_header("server", "cloudflare")

    @property
    def is_from_dashboard(self) -> bool:
        return self._has_header(PROBE_SCHEME_HEADER, DASHBOARD_PROBE_SCHEME)

    @property
    def is_downgraded(self) -> bool:
        """Return whether an HTTPS request reached the cluster as plain HTTP."""
        return self.port == HTTPS_PORT and self._has_header(PROBE_SCHEME_HEADER, "http")

    def _has_header(self, name: str, value: str) -> bool:
        return f"{name}: {value}" in self.response.partition("\r\n\r\n")[0].lower().splitlines()


class HostnameReachability(NamedTuple):
    """Holds whether a hostname reaches the cluster. A silent address does not respond, as the cluster's own does behind NAT.

    `problem` explains a failure that no silent address has caused.
    """

    reaches_cluster: bool
    silent_addresses: frozenset[str] = frozenset()
    is_loopback: bool = False
    problem: str = ""


class ProxyProber(NamedTuple):
    """Probes addresses for the cluster's marker.
    `nodes` maps node addresses to names. `trusted` lists the networks from which connections must send a PROXY protocol header.
    """

    marker: str
    nodes: Mapping[str, str]
    trusted: Sequence[str] = ()
    not_listening: Sequence[str] = ()  # addresses of nodes whose proxy has never started, or reports an error

    @classmethod
    def from_view(cls, view: StoreView) -> ProxyProber:
        config = next((cluster.web for cluster in view.all(Cluster)), WebConfig())
        live = [node for node in view.all(Node) if node.status.state != "down" and node.status.addr]
        nodes = {node.status.addr: node_name(node) for node in live}
        not_listening = [
            node.status.addr for node in live if node.description.proxy_error or not node.description.haproxy_version
        ]
        return cls(cluster_probe_token(view), nodes, config.trusted if config.proxy_protocol else (), not_listening)

    async def probe(self, address: str, host: str, port: int = HTTP_PORT) -> ProbeResult:
        """Request `host` from `address`. A redirect to HTTPS is followed."""
        try:
            async with asyncio.timeout(PROBE_TIMEOUT):
                response = await self._fetch_response(address, host, port)
        except OSError as error:
            if error.errno == errno.ENETUNREACH:  # this host may lack IPv6 while clients have it
                return ProbeResult()
            return ProbeResult(_connect_error_message(port, error))
        if self.marker in response:
            return ProbeResult("", port, response)
        if port == HTTP_PORT and f"location: https://{host}/" in response.lower():
            return await self.probe(address, host, HTTPS_PORT)
        return ProbeResult(f"another server responds on port {port}", port, response)

    async def probe_node_ports(self, address: str, listen: ProxyListenConfig) -> list[str]:
        """Return an error message for each of a node's proxy ports that fails the probe."""
        try:
            async with asyncio.timeout(PROBE_TIMEOUT):
                _, writer = await asyncio.open_connection(address, listen.https_port)
            writer.transport.abort()
            https_error = ""
        except OSError as error:
            https_error = _connect_error_message(listen.https_port, error)
        http_result = await self.probe(address, address, listen.http_port)
        return [message for message in (http_result.error, https_error) if message]

    async def _fetch_response(self, address: str, host: str, port: int) -> str:
        tls = _unverified_tls_context() if port == HTTPS_PORT else None
        reader, writer = await asyncio.open_connection(address, port, ssl=tls, server_hostname=host if tls else None)
        try:
            if address in self.nodes and self._needs_proxy_header(writer.get_extra_info("sockname")[0]):
                writer.write(b"PROXY UNKNOWN\r\n")
            writer.write(_PROBE_REQUEST.format(bracket_ipv6(host)).encode())
            response = b""
            while (
                self.marker.encode() not in response
                and len(response) < _MAX_RESPONSE_BYTES
                and (chunk := await reader.read(_MAX_RESPONSE_BYTES))
            ):
                response += chunk
            return response.decode(errors="replace")
        finally:
            writer.transport.abort()

    def _needs_proxy_header(self, source: str) -> bool:
        return any(ip_address(source) in ip_network(network, strict=False) for network in self.trusted)


def _connect_error_message(port: int, error: OSError) -> str:
    reason = (
        os.strerror(error.errno)
        if error.errno and not isinstance(error, ssl.SSLError)
        else describe_request_error(error)
    )
    return f"port {port} does not respond ({reason})"


def _unverified_tls_context() -> ssl.SSLContext:
    """Return a TLS context that skips verification, because the route may have no certificate yet."""
    context = tls_trust.create_tls_client_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context
