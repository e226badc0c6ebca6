"""Reports published databases, shared hostnames, and overlay networks that are unencrypted on the internet or lack IPv6."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_address

import msgspec

from common.model import Node, Service, User, UserSpec
from common.model.network import IPV6_RELAY_LABEL
from common.protocol.checkup import WARNING
from common.specs.database_ports import find_database_ports
from manager.dispatcher.peers import data_path_address
from manager.findings.finding import Finding, Kind
from manager.scheduling.allocator.services import find_ingress_network
from manager.state.grants import is_stack_granted
from manager.state.lookup import stack_name_of, summarize_names
from manager.state.network_defaults import cluster_settings, switch_networks
from manager.state.stack_policy import (
    owner_policy,
)
from manager.store.base import StoreView
from manager.validation.hostname_claims import (
    covers_other_http_site,
    map_addresses_to_hostnames,
    map_passthrough_wildcards,
)
from manager.validation.hostname_grants import find_unshared_hostname, grant_command, is_hostname_granted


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


def find_shared_hostnames(view: StoreView) -> Iterator[Finding]:
    """Report the routes that a wildcard grant could no longer add, because a stack outside the user's own has their hostname."""
    users = [user.spec for user in view.all(User) if any(name.startswith("*") for name in user.spec.web)]
    for user in users:
        for service in (each for stack in user.stacks for each in view.find(Service, "stack", stack)):
            yield from _find_shared_routes(view, user, service)
            yield from _find_shared_passthroughs(view, user, service)


def _find_shared_routes(view: StoreView, user: UserSpec, service: Service) -> Iterator[Finding]:
    stack = stack_name_of(service)
    for address, name in map_addresses_to_hostnames(service.spec).items():
        if is_hostname_granted(name, user.web) and (taken := find_unshared_hostname(view, [user], stack, name)):
            text = f"route {address} of service {service.spec.name} lets user {user.name} serve another stack's {taken}"
            remedy = "remove the route"
            if not name.startswith("*"):
                remedy += f", or share the hostname with `{grant_command(user.name, user.web, name)}`"
            yield Finding(Kind.SHARED_HOSTNAME, WARNING, service.spec.name, text, remedy, stack)


def _find_shared_passthroughs(view: StoreView, user: UserSpec, service: Service) -> Iterator[Finding]:
    for name in map_passthrough_wildcards(service.spec).values():
        if covers_other_http_site(view, name, lambda other: is_stack_granted(view, other, user.stacks)):
            text = (
                f"route {name} of service {service.spec.name} has TLS passthrough, which gives user {user.name} "
                "the HTTPS requests for another stack's HTTP-only hostname"
            )
            remedy = "remove the route, or enable HTTPS for that hostname"
            yield Finding(Kind.SHARED_HOSTNAME, WARNING, service.spec.name, text, remedy, stack_name_of(service))


def _has_public_address(node: Node) -> bool:
    try:
        return ip_address(data_path_address(node)).is_global
    except ValueError:  # not reported yet
        return False
