"""Implements `shoal cluster connect`."""

from __future__ import annotations

import click

from cli import contexts
from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.ssh import parse_ssh_destination
from cli.context_pin import load_pinned_context
from cli.endpoint import parse_daemon_address
from cli.flags.command import ShoalCommand
from cli.manager_selection import identify_cluster
from cli.names.arguments import complete_argument
from cli.provision import saved_context
from cli.provision.context_switch import describe_kept_context, should_switch_context
from cli.provision.facts import parse_daemon_info
from cli.provision.plan import CLUSTER_NAME_LABEL


@click.command(cls=ShoalCommand, usage="[USER@]HOST[:PORT]", examples=["shoal cluster connect root@203.0.113.1"])
@click.option("--name", default="", help="Name of the context to save (default: the cluster's name)")
@click.argument("host", metavar="[USER@]HOST[:PORT]", shell_complete=complete_argument)
def connect(name: str, host: str) -> None:
    """Log in to any manager, as root or as a user in the group shoal. The context gets all managers and becomes the current one.

    On a terminal, the command asks before it switches away from a development node.
    """
    url = parse_ssh_destination(host).url
    info = DaemonClient(parse_daemon_address(url)).get("/info")
    daemon = parse_daemon_info(info)
    cluster_id = identify_cluster(info["Swarm"])
    if not cluster_id:
        raise CliError(f"{host} is not a running manager of a cluster: name one of the cluster's managers")

    name = name or daemon.cluster_labels.get(CLUSTER_NAME_LABEL) or "cluster"
    existing = load_pinned_context(name)
    if existing is None or not existing.cluster_id or not existing.addresses[0].startswith("ssh://"):
        saved_context.check_context_is_free(name, [url])
    elif existing.cluster_id != cluster_id:
        raise CliError(f'context "{name}" already exists for another cluster: choose another name with --name')

    saved_context.save_cluster_context(name, [url], "Created by shoal cluster connect")
    managers = ", ".join(contexts.context_addresses(contexts.load_context(name)))
    if should_switch_context(name):
        saved_context.use_context(name)
        print(f'"{name}" is now the current context. Managers: {managers}')
    else:
        print(f'Saved context "{name}". Managers: {managers}')
        print(describe_kept_context(name))
