"""Doctor checks for the external dependencies of web routes: DNS, firewalls and the ACME CA."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Iterator, Sequence
from email.utils import parsedate_to_datetime

import aiohttp

from common.model import Cluster, Node, WebConfig
from common.net import tls_trust
from common.net.error_messages import describe_request_error
from common.protocol.checkup import WARNING, Finding, clock_skew_findings
from common.web.service_routes import acme_hostnames, explicit_routes, is_private_hostname
from manager.api.web_dns import HostnameChecker
from manager.api.web_probe import HTTP_PORT, HTTPS_PORT, ProxyProber
from manager.dispatcher.proxy_config import services_with_routes
from manager.state.lookup import node_name, summarize_names
from manager.store.base import View

CA_REQUEST_TIMEOUT = 10.0  # seconds


async def check_web_routes(view: View, nodes: Sequence[Node], names: HostnameChecker) -> list[Finding]:
    """Check DNS, proxy ports and the CA. Skip the checks if all hostnames are local-only."""
    addresses = [address for service in services_with_routes(view) for address in explicit_routes(service.spec)]
    hosts = {host for address in addresses for host in (address.host, *address.also) if not is_private_hostname(host)}
    if not hosts:
        return []
    proxies = ProxyProber.from_view(view)
    asked: list[Awaitable[list[Finding]]] = [_check_hostnames(view, sorted(hosts), names)]
    asked += [_check_proxy_ports(node, proxies) for node in nodes if node.status.addr and not node.description.web]
    if acme_hostnames(addresses):
        config = next((cluster.web for cluster in view.all(Cluster)), WebConfig())
        asked.append(check_acme_ca(config))
    return [finding for found in await asyncio.gather(*asked) for finding in found]


async def _check_hostnames(view: View, hosts: Sequence[str], names: HostnameChecker) -> list[Finding]:
    await names.check_hosts(view, hosts)
    troubled = [host for host in hosts if host in names.problems]
    return [
        Finding(
            level=trouble.level,
            topic="web",
            text=f"{summarize_names([host for host in troubled if names.problems[host] == trouble])}: {trouble.text}",
            next=trouble.step,
        )
        for trouble in dict.fromkeys(names.problems[host] for host in troubled)
    ]


async def _check_proxy_ports(node: Node, proxies: ProxyProber) -> list[Finding]:
    """Check that the node's proxy is reachable. The node itself reports port conflicts."""
    if not (closed := await proxies.probe_node_ports(node.status.addr)):
        return []
    text = f"web addresses do not answer at this node: {' and '.join(closed)}"
    step = f"open ports {HTTP_PORT} and {HTTPS_PORT}/TCP there, or let DNS name other nodes alone"
    return [Finding(level=WARNING, topic="web", text=text, next=step, node=node_name(node))]


async def check_acme_ca(config: WebConfig) -> list[Finding]:
    """Check that this manager can reach the ACME CA and that their clocks agree."""
    tls = tls_trust.create_client_context()
    if config.roots:
        tls.load_verify_locations(cadata=config.roots)
    limit, began = aiohttp.ClientTimeout(total=CA_REQUEST_TIMEOUT), time.time()
    try:
        async with (
            aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=tls), timeout=limit, trust_env=True) as session,
            session.get(config.directory_url) as response,
        ):
            date = response.headers.get("Date", "")
            return [*_check_clock_skew(date, began, time.time())]
    except (aiohttp.ClientError, OSError, ValueError) as error:
        text = f"this manager does not reach the authority for certificates, {config.directory_url}: {describe_request_error(error)}"
        step = "look at its clock, and let managers connect there; `shoal web update --acme` names another authority"
        return [Finding(level=WARNING, topic="web", text=text, next=step)]


def _check_clock_skew(date: str, asked: float, answered: float) -> Iterator[Finding]:
    """Report clock skew against an HTTP Date header, which is truncated to whole seconds (RFC 9110, 5.6.7)."""
    if date:
        theirs = parsedate_to_datetime(date).timestamp()
        yield from clock_skew_findings(asked - theirs - 1, theirs - answered, "the certificate authority's")
