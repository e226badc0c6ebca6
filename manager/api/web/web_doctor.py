"""Doctor checks for the external dependencies of web routes: DNS, firewalls and the ACME CA."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Iterator, Sequence
from email.utils import parsedate_to_datetime

import aiohttp

from common.model import Node, WebConfig
from common.net import tls_trust
from common.net.error_messages import describe_request_error
from common.net.outbound import outbound_request
from common.protocol.checkup import UNKNOWN, WARNING, DoctorFinding, clock_skew_findings
from common.web.service_routes import acme_hostnames, explicit_web_routes
from manager.dispatcher.proxy_config import services_with_routes
from manager.findings.route_problems import list_deferred_hostnames
from manager.findings.verdict import public_hostnames
from manager.state.lookup import node_name, summarize_names
from manager.state.stack_policy import (
    select_for_cluster_status,
)
from manager.state.web.dashboard_domain import list_dashboard_hostnames
from manager.state.web.web_certificates import get_web_config
from manager.store.base import StoreView
from manager.web_dns import HostnameChecker
from manager.web_probe import ProxyProber

CA_REQUEST_TIMEOUT = 10.0  # seconds


async def check_web_routes(view: StoreView, nodes: Sequence[Node], checker: HostnameChecker) -> list[DoctorFinding]:
    """Check DNS, proxy ports and the CA. Skip the checks if all hostnames are local-only, or have no order to wait for."""
    services = select_for_cluster_status(view, services_with_routes(view))
    routes = [route for service in services for route in explicit_web_routes(service.spec)]
    deferred = {host for route in routes for host in list_deferred_hostnames(view, route)}
    dashboard_hosts = list_dashboard_hostnames(view)
    hosts = (public_hostnames(services) - deferred) | dashboard_hosts
    if not hosts:
        return []
    prober = ProxyProber.from_view(view)
    checks: list[Awaitable[list[DoctorFinding]]] = [_check_hostnames(view, sorted(hosts), checker)]
    checks += [
        _check_proxy_ports(node, prober) for node in nodes if node.status.addr and not node.description.proxy_error
    ]
    if dashboard_hosts or acme_hostnames(routes):
        checks.append(check_acme_ca(get_web_config(view)))
    return [finding for findings in await asyncio.gather(*checks) for finding in findings]


async def _check_hostnames(view: StoreView, hosts: Sequence[str], checker: HostnameChecker) -> list[DoctorFinding]:
    """Check the hostnames again, and report the checks that could not run. Definite failures become findings of the services."""
    await checker.check_hosts(view, hosts)
    failed = [host for host in hosts if host in checker.problems and checker.problems[host].level == UNKNOWN]
    return [
        DoctorFinding(
            level=problem.level,
            topic="web",
            text=f"{summarize_names([host for host in failed if checker.problems[host] == problem])}: {problem.text}",
            next=problem.hint,
        )
        for problem in dict.fromkeys(checker.problems[host] for host in failed)
    ]


async def _check_proxy_ports(node: Node, prober: ProxyProber) -> list[DoctorFinding]:
    """Check that the node's proxy is reachable. The node itself reports port conflicts."""
    listen = node.description.proxy_listen
    if listen.addresses and node.status.addr not in listen.addresses:
        return []  # managers may have no route to the other addresses
    if not (errors := await prober.probe_node_ports(node.status.addr, listen)):
        return []
    text = f"the proxy on this node is unreachable: {' and '.join(errors)}"
    hint = f"open ports {listen.http_port} and {listen.https_port}/TCP on that node, or point DNS only at other nodes"
    return [DoctorFinding(level=WARNING, topic="web", text=text, next=hint, node=node_name(node))]


async def check_acme_ca(config: WebConfig) -> list[DoctorFinding]:
    """Check that this manager can reach the ACME CA and that their clocks agree."""
    tls = tls_trust.create_extended_tls_client_context(config.roots)
    sent_at = time.time()
    try:
        async with outbound_request(
            "GET", config.directory_url, timeout=CA_REQUEST_TIMEOUT, tls=tls, allow_redirects=True
        ) as response:
            date = response.headers.get("Date", "")
            return [*_check_clock_skew(date, sent_at, time.time())]
    except (aiohttp.ClientError, OSError, ValueError) as error:
        text = f"this manager cannot reach the ACME CA at {config.directory_url}: {describe_request_error(error)}"
        hint = (
            "check the manager's clock and outbound connectivity, or choose another CA with `shoal web update --acme`"
        )
        return [DoctorFinding(level=WARNING, topic="web", text=text, next=hint)]


def _check_clock_skew(date: str, sent_at: float, received_at: float) -> Iterator[DoctorFinding]:
    """Report clock skew against an HTTP Date header, which is truncated to whole seconds (RFC 9110, 5.6.7)."""
    if date:
        ca_time = parsedate_to_datetime(date).timestamp()
        yield from clock_skew_findings(sent_at - ca_time - 1, ca_time - received_at, "the certificate authority's")
