"""Reports published databases, and overlay networks that are unencrypted on the internet or lack IPv6. It performs no I/O."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_address

import msgspec

from common.model import Node, Service
from common.model.network import IPV6_RELAY_LABEL
from common.protocol.checkup import WARNING
from common.specs.database_ports import find_database_ports
from manager.dispatcher.peers import data_path_address
from manager.findings.finding import Finding, Kind
from manager.scheduling.allocator.services import find_ingress_network
from manager.state.lookup import summarize_names
from manager.state.network_defaults import cluster_settings, switch_networks
from manager.state.stack_policy import (
    owner_policy,
)
from manager.store.base import StoreView


def find_unencrypted_networks(view: StoreView) -> Iterator[Finding]:
    networks = switch_networks(view, encrypted=True)
    names = sorted(network.spec.name for network in networks if owner_policy(view, network).affects_cluster_status)
    if not names:
        return
    if cluster_settings(view).data_path_encryption:
        reason = "the switch to encryption was interrupted"
    elif view.count(Node) > 1 and any(map(_has_public_address, view.all(Node))):
        reason = "nodes communicate over public addresses"
    else:
        return
    yield Finding(
        Kind.DATA_PATH,
        WARNING,
        "",
        f"{reason}, and these networks are not encrypted: {summarize_names(names)}",
        "run `shoal swarm update --data-path-encryption=on`",
    )


def find_missing_ipv6(view: StoreView) -> Iterator[Finding]:
    ingress = find_ingress_network(view)
    if ingress is None or any(":" in pool.subnet for pool in ingress.ipam.config):
        return
    if IPV6_RELAY_LABEL not in ingress.spec.labels and all(":" in data_path_address(node) for node in view.all(Node)):
        yield Finding(
            Kind.DATA_PATH,
            WARNING,
            "",
            "the nodes use IPv6, but published ports accept only IPv4 clients",
            "recreate the ingress network with IPv6: see docs/reference/networks.md",
        )


def find_published_databases(view: StoreView) -> Iterator[Finding]:
    for service in view.all(Service):
        ports = service.spec.endpoint_spec.ports if service.spec.endpoint_spec else []
        for port in find_database_ports(service.spec.name, msgspec.to_builtins(ports)):
            yield Finding(Kind.PUBLISHED_DATABASE, WARNING, service.spec.name, port.describe(), port.suggest_remedy())


def _has_public_address(node: Node) -> bool:
    try:
        return ip_address(data_path_address(node)).is_global
    except ValueError:  # not reported yet
        return False
