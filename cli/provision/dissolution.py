"""Removes all nodes of a cluster. Volumes stay on their hosts, and the last manager keeps a backup of the cluster's state."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial

from cli.api.client import DaemonClient
from cli.provision.findings import ERROR, WARNING, Finding
from cli.provision.install import store_private_file
from cli.provision.nodes import update_node
from cli.provision.progress import HostProgress
from cli.provision.remote import RemoteHost
from cli.provision.removal import NodeRemoval, remove_node
from cli.provision.upgrade.cluster import UpgradingCluster
from common.protocol.node_access import SSH_ADDRESS_LABEL

_BACKUP_DIR = "/var/lib/shoal/removed-clusters"


def check_dissolution(manager: DaemonClient, last: NodeRemoval, *, force: bool) -> Iterator[Finding]:
    if not last.must_leave:
        yield Finding(last.name, "is the last manager, which can be removed only over SSH")
    if kinds := [kind for kind in ("services", "secrets", "configs") if manager.get(f"/{kind}")]:
        text = f"removing the last node ends the cluster, which still has {' and '.join(kinds)}"
        yield Finding("", text, WARNING) if force else Finding("", f"{text}: pass --force if you intend that", ERROR)
    else:
        yield Finding("", "removing the last node ends the cluster", WARNING)


def dissolve_cluster(
    manager: DaemonClient, removals: Sequence[NodeRemoval], hosts: Mapping[str, RemoteHost], progress: HostProgress
) -> str:
    """Remove the nodes, of which the last is that of `manager`. Return a sentence that locates the backup."""
    *others, last = removals
    progress.report(last.name, "backing up the cluster's state")
    note = _store_backup(manager, hosts[last.name])

    for removal in removals:  # so that no task starts again on a node that is about to leave
        update_node(manager, removal.node.id, labels={SSH_ADDRESS_LABEL: removal.name}, Availability="pause")
    for removal in others:
        progress.run_on_each({removal.name: removal}, partial(remove_node, manager, hosts.get(removal.name)))
        progress.report(removal.name, "removed", "green")

    progress.report(last.name, "leaving the cluster")
    hosts[last.name].run("leave")
    progress.report(last.name, "removed", "green")
    return note


def _store_backup(manager: DaemonClient, host: RemoteHost) -> str:
    cluster = UpgradingCluster([manager])
    unlock_key = cluster.fetch_unlock_key()
    path = f"{_BACKUP_DIR}/{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}.backup"
    store_private_file(host, cluster.take_backup(unlock_key), path)
    passphrase = ", encrypted with the unlock key" if unlock_key else ""
    return f"A backup of its state is {path} on {host.name}{passphrase}."
