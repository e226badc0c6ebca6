"""Finds a cluster's hosts and inspects them, without changing anything."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import msgspec

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError, ConnectError
from cli.api.ssh import SshDestination
from cli.consent import NOTHING_CHANGED
from cli.provision.findings import WARNING, Finding, raise_errors
from cli.provision.nodes import ClusterNode, list_nodes
from cli.provision.saved_context import find_logins
from cli.provision.survey import HostInspection
from cli.provision.upgrade.affected import describe_affected, needs_upgrade_steps
from cli.provision.upgrade.cluster import UpgradingCluster
from cli.provision.upgrade.node import NodeHost
from cli.provision.upgrade.plan import NodeUpgrade, plan_upgrades
from cli.session import CliSession
from common.errors import InvalidArgument

_LIST_HOSTS_HINT = "list the hosts, as in `shoal cluster upgrade root@node1 root@node2`"


class NoManagerError(CliError):
    """The cluster does not respond. On `stranded_hosts`, an interrupted upgrade is the likely cause."""

    def __init__(self, cause: str, stranded_hosts: Sequence[NodeHost]) -> None:
        super().__init__(f"{cause}\nCannot list the nodes: include a running, unlocked manager in the hosts")
        self.stranded_hosts = stranded_hosts


@dataclass(frozen=True)
class UpgradeSurvey:
    cluster: UpgradingCluster
    hosts: Mapping[str, NodeHost]  # by name
    upgrades: Sequence[NodeUpgrade]  # in order
    warnings: Sequence[Finding]


def list_recorded_hosts(session: CliSession) -> list[SshDestination]:
    """Return the logins of all nodes, or those that the context knows if no manager responds. Raises CliError if one is unknown."""
    logins = find_logins(session)
    try:
        nodes = list_nodes(session.client)
    except (ApiError, ConnectError) as error:
        if not logins:
            raise CliError(f"{error.message}\nCannot list the nodes: select a cluster, or {_LIST_HOSTS_HINT}") from None
        nodes = []
    if unknown := [node.hostname or node.id for node in nodes if node.id not in logins]:
        raise CliError(f"no SSH address is recorded for {', '.join(unknown)}: {_LIST_HOSTS_HINT}")
    return [*dict.fromkeys(logins.values())]


def survey_upgrade(
    inspection: HostInspection,
    release: str,
    context_manager: Callable[[], DaemonClient],
    *,
    allow_downgrade: bool = False,
) -> UpgradeSurvey:
    """Return the plan, or raise one CliError that lists the problems. `context_manager` is used if no host is a manager."""
    remote_hosts, all_facts, findings = inspection
    raise_errors(findings, f"{NOTHING_CHANGED} To upgrade the other nodes first, list only their hosts.")
    hosts = {facts.name: NodeHost(remote_hosts[facts.name], facts) for facts in all_facts}
    managers = [hosts[f.name].daemon for f in all_facts if f.daemon and f.daemon.is_manager]
    try:
        cluster = UpgradingCluster(managers or [context_manager()])
        nodes = cluster.list_nodes()
    except (ApiError, ConnectError) as error:
        stranded = [
            hosts[f.name] for f in all_facts if f.has_unfinished_upgrade and not (f.daemon and f.daemon.is_locked)
        ]
        raise NoManagerError(error.message, stranded) from None
    upgrades, findings = plan_upgrades(all_facts, nodes, release, allow_downgrade=allow_downgrade)
    raise_errors(findings)

    if any(map(needs_upgrade_steps, upgrades)):
        findings += list_upgrade_warnings(cluster)
    return UpgradeSurvey(cluster, hosts, upgrades, [*findings, *_describe_omitted_nodes(nodes, upgrades)])


def list_upgrade_warnings(cluster: UpgradingCluster) -> list[Finding]:
    """Name what the upgrade steps affect. A failure does not stop the upgrade, which may be the cure for a failing manager."""
    try:
        return [*describe_affected(cluster.fetch_state())]
    except (ApiError, ConnectError, InvalidArgument, msgspec.ValidationError) as error:
        text = f"cannot tell which services the upgrade affects: {error}. Read the upgrade steps in CHANGELOG.md"
        return [Finding("", text, WARNING)]


def _describe_omitted_nodes(nodes: Sequence[ClusterNode], upgrades: Sequence[NodeUpgrade]) -> list[Finding]:
    included = {upgrade.node.id for upgrade in upgrades}
    omitted = [node.hostname or node.id for node in nodes if node.id not in included]
    text = f"these nodes are not listed and stay unchanged: {', '.join(omitted)}"
    return [Finding("", text, WARNING)] if omitted else []
