"""Implements `shoal cluster remove`."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.commands.cluster.hosts import HOSTS_USAGE, hosts_argument, parse_hosts, plan_options, require_cluster_manager
from cli.endpoint import parse_daemon_address
from cli.flags import grammar
from cli.flags.grammar import command
from cli.provision import saved_context
from cli.provision.facts import parse_daemon_info
from cli.provision.findings import WARNING, Finding, raise_errors
from cli.provision.nodes import ClusterNode, list_nodes
from cli.provision.progress import HostProgress
from cli.provision.prompt import confirm_plan, print_warnings, show_plan
from cli.provision.remote import API_TIMEOUT
from cli.provision.removal import NodeRemoval, check_node_data, check_quorum, drain_node, plan_removals, remove_node
from cli.provision.survey import inspect_hosts
from cli.session import CliSession

_FORCE_HINT = "Move the data first, for example with `shoal node update --availability drain NODE`, or pass --force to abandon it."


@command(usage=HOSTS_USAGE, examples=["shoal cluster remove root@203.0.113.4"])
@grammar.option(
    "-f", "--force", is_flag=True, help="Also remove hosts that are unreachable or have the only copy of data"
)
@plan_options
@hosts_argument
@grammar.pass_session
def remove(session: CliSession, force: bool, dry_run: bool, yes: bool, hosts: Sequence[str]) -> None:
    """Each host keeps Shoal and its volumes, as a standalone node. If the command is interrupted, run it again."""
    destinations = parse_hosts(hosts)
    nodes = list_nodes(require_cluster_manager(session))
    remote_hosts, all_facts, login_errors = inspect_hosts(destinations)
    if not force:
        raise_errors(login_errors, "Nothing was changed. To remove a host without logging in to it, pass --force.")
    removals, findings = plan_removals([str(destination) for destination in destinations], all_facts, nodes)
    findings += [*(error._replace(severity=WARNING) for error in login_errors), *check_quorum(removals, nodes)]
    raise_errors(findings)
    if not removals:
        print_warnings(findings)
        return
    manager_url, manager = _connect_to_remaining_manager(session, removals, nodes)
    data_findings = _check_data(manager, removals, force)
    raise_errors(data_findings, f"Nothing was changed. {_FORCE_HINT}")
    rows = [(removal.name, removal.node.hostname, removal.node.role, removal.describe_steps()) for removal in removals]
    show_plan([("HOST", "HOSTNAME", "ROLE", "CHANGES"), *rows], [*findings, *data_findings])
    if dry_run:
        return
    confirm_plan(yes=yes)

    urls = {f"ssh://{address}" for removal in removals for address in (removal.name, removal.node.ssh_address)}
    saved_context.update_active_context(session.connection_options, remove=urls, fallback=manager_url)
    with HostProgress(removal.name for removal in removals) as progress:
        progress.run_on_each({removal.name: removal for removal in removals}, partial(drain_node, manager))
        raise_errors(_check_data(manager, removals, force), f"The nodes are drained. {_FORCE_HINT}")
        for removal in removals:
            progress.run_on_each({removal.name: removal}, partial(remove_node, manager, remote_hosts.get(removal.name)))
            progress.report(removal.name, "removed", "green")


def _check_data(manager: DaemonClient, removals: Sequence[NodeRemoval], force: bool) -> list[Finding]:
    return [finding for removal in removals for finding in check_node_data(manager, removal, force=force)]


def _connect_to_remaining_manager(
    session: CliSession, removals: Sequence[NodeRemoval], nodes: Sequence[ClusterNode]
) -> tuple[str, DaemonClient]:
    """Return the URL and a client of a manager that is not being removed. Raises CliError."""
    remaining = {node.id for node in nodes} - {removal.node.id for removal in removals}
    if _node_id(session.client) in remaining:
        return session.endpoint.url, session.client
    for node in nodes:
        if node.id in remaining and node.is_reachable_manager and node.ssh_address:
            with suppress(CliError):
                endpoint = parse_daemon_address(f"ssh://{node.ssh_address}")
                if _node_id(client := DaemonClient(endpoint, timeout=API_TIMEOUT)) == node.id:
                    return endpoint.url, client
    raise CliError(
        f"{session.endpoint.url} is one of the hosts to remove: connect to another manager with -H ssh://HOST"
    )


def _node_id(client: DaemonClient) -> str:
    return parse_daemon_info(client.get("/info")).node_id
