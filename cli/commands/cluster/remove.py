"""Implements `shoal cluster remove`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import click

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.ssh import SshDestination
from cli.commands.cluster.hosts import (
    HOSTS_USAGE,
    hosts_argument,
    parse_hosts,
    plan_options,
    require_cluster_manager,
    wheels_option,
)
from cli.consent import NOTHING_CHANGED
from cli.context_pin import load_pinned_context
from cli.endpoint import parse_daemon_address
from cli.flags.command import ShoalCommand
from cli.provision import saved_context
from cli.provision.bundle import build_bundle
from cli.provision.dissolution import check_dissolution, dissolve_cluster
from cli.provision.facts import parse_daemon_info
from cli.provision.findings import WARNING, Finding, raise_errors
from cli.provision.nodes import ClusterNode, list_nodes
from cli.provision.progress import HostProgress
from cli.provision.prompt import confirm_plan, print_warnings, show_plan
from cli.provision.remote import API_TIMEOUT
from cli.provision.removal import (
    NodeRemoval,
    check_host,
    check_node_data,
    check_quorum,
    drain_node,
    plan_removals,
    remove_node,
    wait_for_backups,
    wait_for_registry_blobs,
)
from cli.provision.repair import find_cluster_id
from cli.provision.survey import HostInspection, inspect_hosts
from cli.provision.uninstall import Uninstaller, check_uninstall
from cli.session import CliSession
from cli.show.prompt import confirm
from cli.stack.confirm.announce import announce_remote_target
from common.volume_pool import describe_unmounted_pool

_FORCE_HINT = (
    "A drain moves only the volumes that a service uses, to an active node that has the space and can run that service. "
    "Move the data first, or pass --force to abandon it."
)


@dataclass(frozen=True)
class _RemovalPlan:
    """Lists the removals in order. `manager` stays in the cluster, or is removed last if `is_dissolving`."""

    removals: Sequence[NodeRemoval]
    manager: DaemonClient
    manager_url: str
    is_dissolving: bool
    warnings: Sequence[Finding]


@click.command(
    cls=ShoalCommand,
    usage=HOSTS_USAGE,
    examples=["shoal cluster remove root@203.0.113.4", "shoal cluster remove --uninstall root@203.0.113.4"],
)
@click.option(
    "-f",
    "--force",
    is_flag=True,
    help="Also remove hosts that are unreachable, have the only copy of data, or run the last services",
)
@click.option("--uninstall", is_flag=True, help="Also stop all containers and uninstall Shoal, but keep its data")
@click.option(
    "--delete-data",
    is_flag=True,
    help="With --uninstall, delete the hosts' volumes, images, local backups and settings",
)
@wheels_option
@plan_options
@hosts_argument
@click.pass_obj
def remove(
    session: CliSession,
    force: bool,
    uninstall: bool,
    delete_data: bool,
    wheels: str,
    dry_run: bool,
    yes: bool,
    hosts: Sequence[str],
) -> None:
    """By default, each host keeps Shoal and its volumes, as a standalone node. Listing all nodes ends the cluster.

    If the command is interrupted, run it again.
    """
    if (delete_data or wheels) and not uninstall:
        raise click.UsageError("--delete-data and --wheels require --uninstall")
    destinations = parse_hosts(hosts)
    uninstaller = Uninstaller(build_bundle(wheels), delete_data) if uninstall else None
    inspection = inspect_hosts(destinations)
    if uninstall or not force:
        hint = "To remove a host without logging in to it, pass --force, and not --uninstall."
        raise_errors(inspection.errors, f"{NOTHING_CHANGED} {hint}")

    nodes = _list_nodes(session, inspection, uninstall)
    if nodes:
        announce_remote_target(session, "Node", *hosts)
    logins = saved_context.find_logins(session) if nodes else {}
    removals = plan_removals([*map(str, destinations)], inspection.facts, nodes, logins)
    findings = [*_check_hosts(session, destinations, inspection, removals, force)]
    if uninstall:
        findings += [finding for facts in inspection.facts for finding in check_uninstall(facts, force=force)]
    raise_errors(findings)
    plan = _plan(session, removals, nodes, logins, force) if removals else None
    if not (plan or uninstall):
        print_warnings(findings)
        return

    _show_plan(plan, inspection, uninstaller, findings)
    if dry_run:
        return
    if delete_data:
        confirm(
            yes, "This permanently deletes all volumes on these hosts.", f"{NOTHING_CHANGED} In a script, pass --yes."
        )
    else:
        confirm_plan(yes=yes)
    with HostProgress(map(str, destinations)) as progress:
        notes = _apply(session, plan, inspection, uninstaller, progress, force)
    if notes:
        print(f"\n{' '.join(notes)}")


def _list_nodes(session: CliSession, inspection: HostInspection, uninstall: bool) -> list[ClusterNode]:
    """Return the cluster's nodes. Hosts that are standalone or broken can be uninstalled without a manager."""
    try:
        return list_nodes(require_cluster_manager(session))
    except CliError:
        if uninstall and not any(facts.daemon and facts.is_in_cluster for facts in inspection.facts):
            return []
        raise


def _check_hosts(
    session: CliSession,
    destinations: Sequence[SshDestination],
    inspection: HostInspection,
    removals: Sequence[NodeRemoval],
    force: bool,
) -> Iterator[Finding]:
    matched = {removal.name for removal in removals}
    cluster_id = find_cluster_id(session)
    yield from (error._replace(severity=WARNING) for error in inspection.errors)
    for facts in inspection.facts:
        yield from check_host(facts, cluster_id, is_node=facts.name in matched, force=force)
    known = matched | {facts.name for facts in inspection.facts}
    yield from (Finding(name, "is not a node of this cluster") for name in map(str, destinations) if name not in known)


def _plan(
    session: CliSession,
    removals: Sequence[NodeRemoval],
    nodes: Sequence[ClusterNode],
    logins: Mapping[str, SshDestination],
    force: bool,
) -> _RemovalPlan:
    removed = {removal.node.id for removal in removals}
    remaining = [node for node in nodes if node.id not in removed and node.version]
    if not remaining:
        own_id = _node_id(session.client)
        removals = sorted(removals, key=lambda removal: removal.node.id == own_id)
        findings = [*check_dissolution(session.client, removals[-1], force=force)]
        raise_errors(findings)
        return _RemovalPlan(removals, session.client, session.endpoint.url, True, findings)

    findings = [*check_quorum(removals, nodes)]
    raise_errors(findings)
    url, manager = _connect_to_remaining_manager(session, remaining, logins)
    has_receiver = any(node.is_ready and node.availability == "active" for node in remaining)
    for removal in removals:
        can_copy_images = has_receiver and removal.node.is_ready
        findings += check_node_data(manager, removal, force=force, images=not can_copy_images, drain=sorted(removed))
    raise_errors(findings, f"{NOTHING_CHANGED} {_FORCE_HINT}")
    return _RemovalPlan(removals, manager, url, False, findings)


def _show_plan(
    plan: _RemovalPlan | None, inspection: HostInspection, uninstaller: Uninstaller | None, warnings: list[Finding]
) -> None:
    rows = [("HOST", "HOSTNAME", "ROLE", "CHANGES")]
    if plan:
        warnings = [*warnings, *plan.warnings]
        for removal in plan.removals:
            steps = removal.describe_steps(is_dissolving=plan.is_dissolving)
            rows.append((removal.name, removal.node.hostname, removal.node.role, steps))
    if uninstaller:
        rows += [(facts.name, facts.hostname, "-", uninstaller.describe_steps()) for facts in inspection.facts]
    show_plan(rows, warnings)


def _apply(
    session: CliSession,
    plan: _RemovalPlan | None,
    inspection: HostInspection,
    uninstaller: Uninstaller | None,
    progress: HostProgress,
    force: bool,
) -> list[str]:
    """Return the sentences that describe the outcome."""
    notes = []
    keeps_data = not (uninstaller and uninstaller.delete_data)
    if uninstaller:
        by_name = {facts.name: facts for facts in inspection.facts}
        progress.run_on_each(by_name, lambda f, report: uninstaller.stage(inspection.hosts[f.name], f, report))

    if plan and plan.is_dissolving:
        backup_note = dissolve_cluster(plan.manager, plan.removals, inspection.hosts, progress)
        notes.append("The cluster no longer exists.")
        if keeps_data:
            notes.append(backup_note)
        if load_pinned_context(session.context_name):
            notes.append(f"Remove its context with `shoal context rm --force {session.context_name}`.")
    elif plan:
        _remove_nodes(session, plan, inspection, progress, force)

    if uninstaller:
        progress.run_on_each(inspection.hosts, uninstaller.run)
        for name in inspection.hosts:
            progress.report(name, "uninstalled", "green")
        if keeps_data:
            notes.append("The hosts keep their data in /var/lib/shoal, and their settings in /etc/shoal.")
            if any(facts.has_volume_pool for facts in inspection.facts):
                notes.append(describe_unmounted_pool("/var/lib/shoal"))
    return notes


def _remove_nodes(
    session: CliSession, plan: _RemovalPlan, inspection: HostInspection, progress: HostProgress, force: bool
) -> None:
    manager = plan.manager
    urls = {f"ssh://{address}" for removal in plan.removals for address in (removal.name, removal.node.ssh_address)}
    saved_context.update_active_context(session.connection_options, remove=urls, fallback=plan.manager_url)
    progress.run_on_each(
        {removal.name: removal for removal in plan.removals}, partial(drain_node, manager, force=force)
    )
    volumes = [
        finding for removal in plan.removals for finding in check_node_data(manager, removal, force=force, images=False)
    ]
    raise_errors(volumes, f"The nodes are drained. {_FORCE_HINT}")

    for removal in plan.removals:  # in turn, because a blob's other holder may be the next node
        progress.run_on_each({removal.name: removal}, partial(wait_for_registry_blobs, manager))
        if not force:
            progress.run_on_each({removal.name: removal}, partial(wait_for_backups, manager))
        raise_errors(check_node_data(manager, removal, force=force, images=True), f"The node is drained. {_FORCE_HINT}")
        progress.run_on_each({removal.name: removal}, partial(remove_node, manager, inspection.hosts.get(removal.name)))
        progress.report(removal.name, "removed", "green")


def _connect_to_remaining_manager(
    session: CliSession, remaining: Sequence[ClusterNode], logins: Mapping[str, SshDestination]
) -> tuple[str, DaemonClient]:
    """Return the URL and a client of a manager that is not being removed. Raises CliError."""
    if _node_id(session.client) in {node.id for node in remaining}:
        return session.endpoint.url, session.client
    for node in remaining:
        if node.is_reachable_manager and node.id in logins:
            with suppress(CliError):
                endpoint = parse_daemon_address(logins[node.id].url)
                if _node_id(client := DaemonClient(endpoint, timeout=API_TIMEOUT)) == node.id:
                    return endpoint.url, client
    raise CliError(
        f"{session.endpoint.url} is one of the hosts to remove: connect to another manager with -H ssh://HOST"
    )


def _node_id(client: DaemonClient) -> str:
    return parse_daemon_info(client.get("/info")).node_id
