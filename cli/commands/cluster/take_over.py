"""Implements `shoal cluster take-over`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime

import click

from cli import contexts
from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.commands.cluster.hosts import parse_hosts, plan_options
from cli.commands.swarm.encryption import encryption_option
from cli.consent import NOTHING_CHANGED, require_consent
from cli.context_pin import PinnedContext, load_pinned_context
from cli.data_loss import force_new_cluster, print_data_loss_warnings
from cli.endpoint import context_address_parser
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.manager_selection import PROBE_TIMEOUT, identify_cluster
from cli.node_addresses import login_labels
from cli.provision import saved_context
from cli.provision.addresses import depends_on_ipv6
from cli.provision.facts import HostFacts, parse_daemon_info
from cli.provision.findings import Finding, raise_errors
from cli.provision.formation import init_cluster
from cli.provision.nodes import fetch_node, update_node
from cli.provision.progress import HostProgress, Report, wait_until
from cli.provision.prompt import show_plan
from cli.provision.remote import RemoteHost
from cli.provision.saved_values import fetch_task_values, write_task_values
from cli.provision.survey import inspect_hosts
from cli.provision.takeover import (
    SurvivingVolume,
    adopt_volumes,
    check_survivor,
    describe_anonymous_volumes,
    list_surviving_volumes,
)
from cli.show.prompt import confirm

_NEW_CLUSTER_NOTICE = """This server has no copy of the cluster's state, so it stops its tasks and starts a new cluster.
You will have to deploy your projects again, and to recreate secrets, stored variables, users and backup targets.
Your data needs the old passwords and keys: the values that this server's tasks have are first saved to a file.
If you have a cluster backup, `shoal cluster restore` on a new server keeps all of these instead.
Volumes that are not listed, including anonymous ones, start empty."""
_SAME_CLUSTER_NOTICE = """This server keeps the cluster's state, and removes the other node.
Volumes that only the other server had wait until you restore them, or choose to start them empty."""


@dataclass(frozen=True)
class _Takeover:
    host: RemoteHost
    facts: HostFacts
    volumes: list[SurvivingVolume]
    cluster_name: str
    is_encrypted: bool
    warnings: list[str] = field(default_factory=list)  # about the data that only the lost manager had


@click.command(cls=ShoalCommand, usage="[USER@]HOST[:PORT]", examples=["shoal cluster take-over root@203.0.113.2"])
@click.option("--name", default="", help="Name of the context to save (default: the one that has the host, or cluster)")
@encryption_option("default on; only for a worker")
@plan_options
@click.argument("survivor", metavar="[USER@]HOST[:PORT]")
def take_over(name: str, encryption: str | None, dry_run: bool, yes: bool, survivor: str) -> None:
    """Name the surviving server, after making sure that the other one stays off. Its replicas become the volumes.

    If the command is interrupted, run it again.
    """
    inspection = inspect_hosts(parse_hosts([survivor]))
    raise_errors(inspection.errors)
    (facts,) = inspection.facts
    host = inspection.hosts[facts.name]
    raise_errors(check_survivor(host, facts))

    context = _find_context(host, facts)
    name = name or (context.name if context else "cluster")
    if context is None or context.name != name:
        saved_context.check_context_is_free(name, [host.destination.url])
    if context is not None:
        raise_errors(_check_manager_is_off(context, facts))

    has_state = facts.is_in_cluster and facts.daemon is not None and facts.daemon.is_manager
    if has_state and encryption:
        raise CliError("a manager keeps its --data-path-encryption: omit the option, and use `shoal swarm update`")

    volumes = list_surviving_volumes(host)
    show_plan([("VOLUME", "DATA"), *((volume.name, volume.describe_data()) for volume in volumes)], ())
    print(_SAME_CLUSTER_NOTICE if has_state else _NEW_CLUSTER_NOTICE, flush=True)
    if not has_state:
        _warn_about_anonymous_volumes(host)
    if dry_run:
        return
    confirm(yes, "The other server must stay off.", f"{NOTHING_CHANGED} In a script, pass --yes.")
    if not has_state:
        save_task_values(host, yes=yes)

    takeover = _Takeover(host, facts, volumes, name, is_encrypted=encryption != "off")
    try:
        with HostProgress([host.name]) as progress:
            progress.run_on_each({host.name: takeover}, _apply)
            progress.report(host.name, "ready (manager)", "green")
    finally:  # a repeated takeover cannot report them again
        print_data_loss_warnings(takeover.warnings)
    saved_context.save_cluster_context(name, [host.destination.url])
    saved_context.use_context(name)
    print(f'\nThe cluster is ready, and "{name}" is the current context. Run `shoal up` for each project.')


def _warn_about_anonymous_volumes(host: RemoteHost) -> None:
    if volumes := describe_anonymous_volumes(host):
        details = "".join(f"\n  {escape_control_chars(volume)}" for volume in volumes)
        echo(
            f"WARNING: these anonymous volumes stay on the server, but their services get new ones:{details}", err=True
        )


def save_task_values(host: RemoteHost, *, yes: bool) -> None:
    """Save the secrets and the environment of the host's tasks. If that fails, the takeover needs consent."""
    try:
        values = fetch_task_values(host)
        if values.lines:
            path = write_task_values(values.lines, datetime.now(UTC))
            echo(f"Saved the secrets and environment of this server's tasks in {path}", err=True)
    except CliError as error:
        cause = escape_control_chars(error.message)
        problem = (
            f"The takeover deletes the secrets and environment of this server's tasks, and saving them failed: {cause}"
        )
        require_consent([problem], yes=yes)
        return

    if values.lost_secrets:
        names = escape_control_chars(", ".join(values.lost_secrets))
        echo(f"WARNING: this server no longer has these secrets, as after a reboot: {names}", err=True)


def _find_context(host: RemoteHost, facts: HostFacts) -> PinnedContext | None:
    """Return the SSH context that has the host. After an interrupted takeover, only its address still matches."""
    for context in filter(None, map(load_pinned_context, contexts.list_contexts())):
        nodes = context.node_addresses
        if context.addresses[0].startswith("ssh://") and (
            facts.node_id in nodes or host.destination.url in nodes.values()
        ):
            return context
    return None


def _check_manager_is_off(context: PinnedContext, survivor: HostFacts) -> Iterator[Finding]:
    """Detect a partition between the servers, in which both would serve their own copy of the data."""
    parse = context_address_parser(context.name)
    for address in context.addresses:
        with suppress(CliError):
            swarm = DaemonClient(parse(address), timeout=PROBE_TIMEOUT).get("/info")["Swarm"]
            if identify_cluster(swarm) == context.cluster_id and swarm["NodeID"] != survivor.node_id:
                yield Finding(address, "is still running: repair the network between the servers, or power it off")


def _apply(takeover: _Takeover, report: Report) -> None:
    daemon = takeover.host.daemon
    info = daemon.get("/info")
    before = parse_daemon_info(info)
    if not before.is_manager:
        report("leaving the lost cluster")
        daemon.post("/swarm/leave")

    if not before.is_manager or not before.address:
        init_cluster(
            daemon,
            takeover.cluster_name,
            before.address or takeover.facts.server_address,
            report,
            is_encrypted=takeover.is_encrypted,
            needs_ipv6=depends_on_ipv6(takeover.facts),
        )
    elif info["Swarm"].get("Error"):
        report("continuing as the only manager")
        takeover.warnings.extend(force_new_cluster(daemon, {})["Warnings"])

    node_id = parse_daemon_info(daemon.get("/info")).node_id
    wait_until(lambda: fetch_node(daemon, node_id).is_ready, "the node to become ready", report)
    adopt_volumes(daemon, node_id, takeover.volumes, report)
    update_node(daemon, node_id, labels=login_labels(takeover.host.destination))
