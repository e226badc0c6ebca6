"""Keeps the user's context in step with the commands that set up servers, and finds the user's logins to them."""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress

from cli import contexts, manager_selection
from cli.api.errors import ApiError, CliError, ConnectError
from cli.api.ssh import SshDestination
from cli.context_pin import load_pinned_context
from cli.endpoint import ConnectionOptions, context_address_parser, context_name, parse_daemon_address
from cli.escape import echo
from cli.node_addresses import derive_logins
from cli.session import CliSession


def check_context_is_free(name: str, urls: Collection[str]) -> None:
    """Raise CliError if the context exists for other hosts than `urls`."""
    contexts.check_context_name(name)
    exists = name in contexts.list_contexts() or name in contexts.load_docker_contexts()
    if exists and not set(contexts.context_addresses(contexts.load_context(name))) & set(urls):
        raise CliError(f'context "{name}" already exists for other hosts: choose another name with --name')


def save_cluster_context(name: str, urls: Sequence[str], description: str = "Created by shoal cluster create") -> None:
    contexts.save_context(contexts.new_context(name, [*urls], description))
    refresh_context(name)


def use_context(name: str) -> None:
    contexts.set_current_context(name)
    for variable in ("SHOAL_HOST", "DOCKER_HOST", "SHOAL_CONTEXT", "DOCKER_CONTEXT"):
        if os.environ.get(variable, name) not in ("", name):
            echo(f'WARNING: {variable} is set and overrides context "{name}": unset it', err=True)


def update_active_context(
    options: ConnectionOptions, *, add: Sequence[str] = (), remove: Collection[str] = (), fallback: str = ""
) -> None:
    """Change the addresses of the context in use, if it is one of Shoal's own and uses SSH. `fallback` keeps it from becoming empty."""
    host = options.host or os.environ.get("SHOAL_HOST") or os.environ.get("DOCKER_HOST") or ""
    name = context_name(options.context, host)
    if load_pinned_context(name) is None:
        return
    context = contexts.load_context(name)
    urls = contexts.context_addresses(context)
    if all(url.startswith("ssh://") for url in urls):
        updated = [url for url in dict.fromkeys([*urls, *add]) if url not in remove]
        contexts.save_context(contexts.with_addresses(context, updated or [fallback]))
    if not remove:
        refresh_context(name)


def refresh_context(name: str) -> None:
    """Read the cluster's nodes into the context now, in case its managers fail before the next command."""
    if context := load_pinned_context(name):
        with suppress(CliError):
            manager_selection.select_manager(context, context_address_parser(name), refresh=True)


def record_logins(session: CliSession, logins: Mapping[str, SshDestination]) -> None:
    """Remember the logins that reached these node IDs, if the nodes belong to the cluster of an SSH context."""
    context = load_pinned_context(session.context_name)
    if context and context.addresses[0].startswith("ssh://"):
        for node_id in logins.keys() & context.node_addresses.keys():
            context.record_address(node_id, logins[node_id].url)
        context.save()


def find_logins(session: CliSession) -> dict[str, SshDestination]:
    """Return this user's logins by node ID. If no manager responds, return those that the context knows."""
    try:
        nodes = session.client.get("/nodes")
        node_id = session.client.get("/info")["Swarm"]["NodeID"]
    except (ApiError, ConnectError):
        context = load_pinned_context(session.context_name)
        return _parse_logins(context.node_addresses) if context else {}

    logins = derive_logins(nodes, session.endpoint.ssh, node_id)
    if context := load_pinned_context(session.context_name):
        logins |= _parse_logins(context.verified)
    logins |= _parse_logins({node_id: session.endpoint.url})
    return {node["ID"]: logins[node["ID"]] for node in nodes if node["ID"] in logins}


def _parse_logins(addresses: Mapping[str, str]) -> dict[str, SshDestination]:
    return {id: login for id, address in addresses.items() if (login := parse_daemon_address(address).ssh)}
