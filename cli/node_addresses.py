"""Derives the addresses at which this user probably reaches a cluster's nodes, from the address that reaches one manager."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from functools import cached_property
from typing import Any

from cli.api.address import Endpoint
from cli.api.errors import CliError
from cli.api.ssh import SshDestination, parse_ssh_destination, resolve_ssh_destination
from common.protocol import node_access
from common.protocol.node_access import SSH_ADDRESS_LABEL, SSH_RESOLVED_LABEL

NodeJson = dict[str, Any]


def login_labels(login: SshDestination) -> dict[str, str]:
    """Return the node labels from which other users derive their logins."""
    return {SSH_ADDRESS_LABEL: str(login), SSH_RESOLVED_LABEL: str(resolve_ssh_destination(login))}


def derive_node_addresses(nodes: Sequence[NodeJson], endpoint: Endpoint, node_id: str) -> dict[str, str]:
    """Return an address like `endpoint`, which leads to the node `node_id`, or "" for each node."""
    if endpoint.ssh:
        socket_path = endpoint.url.removeprefix(endpoint.ssh.url)
        logins = derive_logins(nodes, endpoint.ssh, node_id)
        return {node["ID"]: "" for node in nodes} | {id: login.url + socket_path for id, login in logins.items()}
    # Without verification, a token could reach an unrelated host. The domain already leads to every manager.
    if endpoint.tls and endpoint.tls.verify and not endpoint.is_domain:
        return {node["ID"]: derive_api_url(node, endpoint.port) for node in nodes}
    return {node["ID"]: "" for node in nodes}


def derive_api_url(node: NodeJson, port: int) -> str:
    host = node_access.find_api_host(_labels(node), _cluster_address(node))
    return node_access.format_api_url(host, port) if host else ""


def derive_logins(nodes: Sequence[NodeJson], own: SshDestination | None, node_id: str) -> dict[str, SshDestination]:
    """Return logins by node ID. `own` is the user's login to the node `node_id`; without one, only labeled nodes get a login."""
    resolver = _LoginResolver(own, next((node for node in nodes if node["ID"] == node_id), {}))
    return {node["ID"]: login for node in nodes if (login := resolver.find_login(node))}


class _LoginResolver:
    """Adapts the logins in node labels, which may use another machine's aliases and another person's user name."""

    def __init__(self, own: SshDestination | None, own_node: NodeJson) -> None:
        self._own = own
        self._own_node = own_node
        self._uses_recorded_names = own is not None and own == _recorded_login(own_node, SSH_ADDRESS_LABEL)

    @cached_property
    def _own_resolved(self) -> SshDestination | None:
        return resolve_ssh_destination(self._own) if self._own else None

    @cached_property
    def _uses_cluster_addresses(self) -> bool:
        """Whether this user reaches their node at its cluster address instead of the recorded IP address, as after all have changed."""
        recorded = _recorded_ip_login(self._own_node)
        host = node_access.extract_host(_cluster_address(self._own_node))
        return bool(recorded and self._own_resolved and self._own_resolved.host == host != recorded.host)

    def find_login(self, node: NodeJson) -> SshDestination | None:
        host = node_access.extract_host(_cluster_address(node))
        recorded = _recorded_ip_login(node)
        if recorded and self._uses_cluster_addresses and node_access.is_valid_api_host(host):
            return self._with_own_user(recorded._replace(host=host))

        original = _recorded_login(node, SSH_ADDRESS_LABEL)
        resolved = _recorded_login(node, SSH_RESOLVED_LABEL)
        if original and self._is_same_host_here(original, resolved):
            return self._with_own_user(original)
        if resolved and _can_resolve(resolved.host):
            return self._with_own_user(resolved)

        template = self._own_resolved or resolved or original
        return template._replace(host=host) if template and node_access.is_valid_api_host(host) else None

    def _is_same_host_here(self, original: SshDestination, resolved: SshDestination | None) -> bool:
        if node_access.is_ip_address(original.host) and resolved in (None, original):
            return True
        here = resolve_ssh_destination(original)
        if resolved and here != resolved._replace(user=here.user):
            return False
        is_alias = here.host != original.host
        return is_alias or self._uses_recorded_names or _can_resolve(here.host)

    def _with_own_user(self, login: SshDestination) -> SshDestination:
        """Keep the recorded user name only if this user also shares the one recorded for their own node."""
        if self._uses_recorded_names or not self._own_resolved:
            return login
        recorded = [_recorded_login(self._own_node, label) for label in (SSH_ADDRESS_LABEL, SSH_RESOLVED_LABEL)]
        user = self._own_resolved.user
        if login.user and any(other and other.user == user for other in recorded):
            return login
        return login._replace(user=user)


def _labels(node: NodeJson) -> dict[str, str]:
    return (node.get("Spec") or {}).get("Labels") or {}


def _cluster_address(node: NodeJson) -> str:
    """Return the HOST:PORT at which other nodes reach the node, or ""."""
    return (node.get("ManagerStatus") or {}).get("Addr") or (node.get("Description") or {}).get("Peers") or ""


def _recorded_login(node: NodeJson, label: str) -> SshDestination | None:
    try:
        return parse_ssh_destination(_labels(node).get(label, ""))
    except CliError:
        return None


def _recorded_ip_login(node: NodeJson) -> SshDestination | None:
    login = _recorded_login(node, SSH_RESOLVED_LABEL) or _recorded_login(node, SSH_ADDRESS_LABEL)
    return login if login and node_access.is_ip_address(login.host) else None


def _can_resolve(host: str) -> bool:
    try:
        socket.getaddrinfo(host, None)
    except (OSError, UnicodeError):
        return False
    return True
