"""Prints the URLs and ports at which a stack's services can be reached."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from typing import Any

from cli.api.client import DaemonClient
from cli.api.clock import PollTimer
from cli.api.urls import with_query
from cli.escape import echo
from cli.names.services import compose_service_name
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.watch.pins import PINS_PATH, host_network_addresses, node_port_addresses, print_data_locations
from common.compose.names import STACK_LABEL
from common.text.addresses import join_host_port

PORT_ALLOCATION_TIMEOUT = 3.0  # seconds for the managers to assign published ports
_POLL_INTERVAL = 0.1
# Container ports that conventionally serve HTTP or HTTPS. All others are shown as host:port.
_SCHEMES_BY_PORT = {
    **dict.fromkeys((443, 8443, 9443), "https"),
    **dict.fromkeys((80, 3000, 4000, 4200, 5000, 5173, 8000, 8080, 8081, 8088, 8888, 9000, 9090), "http"),
}
_LOCALHOST_URL = re.compile(r"https?://([^/]*\.)?localhost(/|$)")  # resolves to the client's own machine
Service = dict[str, Any]


def print_service_addresses(
    node: DeployTargetNode,
    stack: str,
    names: Collection[str],
    *,
    listed: Sequence[Service] = (),
    started: Collection[str] = (),
    host_network_users: Collection[str] = (),
) -> None:
    """Print each named service's addresses to stderr. Services without any are skipped, unless they are in `started`.

    `listed` has the services if the caller has just fetched them.
    """
    with node.client.prefetch([with_query(PINS_PATH, {"stack": stack})]):
        services = _wait_for_ports(node.client, stack, listed)
        by_name = {name: [*service_addresses(node, service)] for name, service in services.items() if name in names}
        for name in by_name.keys() & host_network_users:
            if not node.is_only_node:
                by_name[name] += host_network_addresses(node.client, services[name])
        if any(service.get("URLs") for name, service in services.items() if name in names):
            _wait_for_routes(node.client)
        print_data_locations(node, stack)

    width = max(map(len, by_name), default=0)
    for name, addresses in by_name.items():
        if addresses or name in started:
            echo(f"{name:<{width}}  {'  '.join(addresses)}".rstrip(), err=True)


def _wait_for_routes(client: DaemonClient) -> None:
    """Wait until the nodes' proxies route to the running tasks. Proxies learn about new tasks later than managers do."""
    client.get("/shoal/v1/cluster/web/ready")


def service_addresses(node: DeployTargetNode, service: Service) -> Iterator[str]:
    """Yield a service's URLs, then its published ports in numerical order."""
    for url in service.get("URLs") or ():
        if not _LOCALHOST_URL.match(url) or node.client.host == "localhost":
            yield url
    ports = [port for port in (service.get("Endpoint") or {}).get("Ports") or () if port.get("PublishedPort")]
    for port in sorted(ports, key=lambda port: int(port["PublishedPort"])):
        number, protocol = port["PublishedPort"], port["Protocol"]
        is_remote_loopback = port.get("HostIP") in ("127.0.0.1", "::1") and node.client.host != "localhost"
        if port.get("PublishMode") == "host" and (is_remote_loopback or not node.is_only_node):
            yield from node_port_addresses(node.client, service, port)
            continue
        address = port.get("HostIP") or node.client.host
        host_port = join_host_port("localhost" if address in ("127.0.0.1", "0.0.0.0", "::") else address, str(number))
        scheme = _SCHEMES_BY_PORT.get(port["TargetPort"]) if protocol == "tcp" else None
        yield f"{scheme}://{host_port}" if scheme else host_port if protocol == "tcp" else f"{host_port}/{protocol}"


def _wait_for_ports(client: DaemonClient, stack: str, listed: Sequence[Service]) -> dict[str, Service]:
    """Return the stack's services by short name, after waiting briefly for their ports to be assigned."""
    timer = PollTimer(client.clock, _POLL_INTERVAL)
    while True:
        services = listed or client.get("/services", filters={"label": [f"{STACK_LABEL}={stack}"]})
        if all(map(_has_allocated_ports, services)) or timer.elapsed > PORT_ALLOCATION_TIMEOUT:
            by_name = {compose_service_name(service): service for service in services}
            return dict(sorted(by_name.items()))
        listed = ()
        timer.sleep()


def _has_allocated_ports(service: Service) -> bool:
    """Return whether all published ports are assigned. Host-mode ports are exempt, because each task's node assigns them."""
    desired = (service["Spec"].get("EndpointSpec") or {}).get("Ports") or []
    endpoint = service.get("Endpoint") or {}
    if endpoint.get("Spec", {}).get("Ports", []) != desired:  # the ports of the previous spec
        return False

    assigned = endpoint.get("Ports") or []
    return len(assigned) >= len(desired) and all(p.get("PublishedPort") or p["PublishMode"] == "host" for p in assigned)
