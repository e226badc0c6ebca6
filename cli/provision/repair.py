"""Repairs the listed nodes before `cluster create`, `add` or `upgrade` plans anything else.

A repair needs only SSH, because a distribution upgrade can break all managers. It never changes a node's data directory.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial

from cli.api.client import DaemonClient
from cli.api.errors import CliError, ConnectError, SilentExit
from cli.context_pin import load_pinned_context
from cli.provision.bundle import ReleaseBundle
from cli.provision.facts import HostFacts
from cli.provision.findings import raise_errors
from cli.provision.progress import RESUME_HINT, HostProgress, Report, wait_until
from cli.provision.prompt import confirm_plan, show_plan
from cli.provision.repair_plan import NodeRepair, RepairRequest, check_member_releases, needs_repair, plan_repairs
from cli.provision.survey import HostInspection
from cli.provision.upgrade.cluster import UpgradingCluster
from cli.provision.upgrade.lease import UpgradeLeaseHolder
from cli.provision.upgrade.node import NodeHost
from cli.session import CliSession

_UNHEALTHY_HINT = "shoald runs again. If managers are down, list their hosts too; if they are locked, unlock them."


def repair_nodes(
    inspection: HostInspection,
    bundle: ReleaseBundle,
    request: RepairRequest,
    session: CliSession | None,
    *,
    dry_run: bool,
    yes: bool,
) -> bool:
    """Repair the hosts that need it, and return whether there were any. Raises CliError, or SilentExit for a dry run.

    `add` repairs only nodes of the session's cluster. Otherwise the first listed node selects the cluster.
    """
    if inspection.errors or not any(map(needs_repair, inspection.facts)):
        return False

    context_id = find_cluster_id(session) if session else ""
    listed_id = next(facts.cluster_id for facts in inspection.facts if facts.has_cluster_identity)
    cluster_id = listed_id if request.is_upgrade else context_id or listed_id
    members = [facts for facts in inspection.facts if facts.cluster_id == cluster_id]
    repairs, findings = plan_repairs([*filter(needs_repair, members)], request)
    if any(repair.can_reinstall for repair in repairs):
        findings += check_member_releases(members)
    raise_errors(findings)
    if not repairs:
        return False

    rows = [(r.facts.name, r.facts.hostname, r.describe_problem(), r.describe_steps(bundle.name)) for r in repairs]
    show_plan([("HOST", "HOSTNAME", "PROBLEM", "CHANGES"), *rows], findings)
    if dry_run:
        print("Any other changes are planned after the repair.")
        raise SilentExit(0)
    confirm_plan(yes=yes)

    hosts = {facts.name: NodeHost(inspection.hosts[facts.name], facts) for facts in members}
    managers = [*_list_managers(members, hosts, session if context_id == cluster_id else None)]
    with HostProgress(repair.facts.name for repair in repairs) as progress:
        ClusterRepair(hosts, bundle, progress, request.timeout).run(repairs, managers)
    print(flush=True)
    return True


def find_cluster_id(session: CliSession) -> str:
    """Return the ID of the selected cluster, or "". A context knows it even if no manager responds."""
    context = load_pinned_context(session.context_name)
    if context and context.cluster_id:
        return context.cluster_id
    with suppress(CliError):
        swarm = session.client.get("/info")["Swarm"]
        if swarm.get("NodeAddr") and swarm.get("Cluster"):
            return str(swarm["Cluster"]["ID"])
    return ""


def _list_managers(
    members: Sequence[HostFacts], hosts: Mapping[str, NodeHost], session: CliSession | None
) -> Iterator[DaemonClient]:
    """Include broken managers: a daemon keeps running after its Python has been replaced."""
    if session:
        with suppress(CliError):
            yield session.client
    yield from (hosts[facts.name].daemon for facts in members if facts.stored_role == "manager")


class ClusterRepair:
    """Applies repairs. `timeout` is as in RepairRequest."""

    def __init__(
        self, hosts: Mapping[str, NodeHost], bundle: ReleaseBundle, progress: HostProgress, timeout: float
    ) -> None:
        self._hosts = hosts
        self._bundle = bundle
        self._progress = progress
        self._timeout = timeout

    def run(self, repairs: Sequence[NodeRepair], managers: Sequence[DaemonClient]) -> None:
        by_name = {repair.facts.name: repair for repair in repairs}
        self._progress.run_on_each(by_name, self._stage, f"No node was restarted. {RESUME_HINT}")

        cluster = UpgradingCluster(managers)
        if cluster.has_leader():
            self._restart_in_turn(cluster, repairs)
        else:
            self._restart_together(by_name, unlock_key="")

    def _restart_in_turn(self, cluster: UpgradingCluster, repairs: Sequence[NodeRepair]) -> None:
        """Keep the quorum and the tasks of a working cluster. Nodes that are down go first."""
        ready = {node.id for node in cluster.list_nodes() if node.is_ready}
        unlock_key = cluster.fetch_unlock_key()
        lease = UpgradeLeaseHolder(cluster)
        with lease.hold():
            for repair in sorted(repairs, key=lambda repair: repair.facts.node_id in ready):
                if repair.facts.node_id in ready:
                    lease.extend_heartbeat_period(3 * self._timeout)
                self._restart_together({repair.facts.name: repair}, unlock_key)

    def _restart_together(self, repairs: Mapping[str, NodeRepair], unlock_key: str) -> None:
        self._progress.run_on_each(repairs, self._restart, f"All data was kept. Fix the cause. {RESUME_HINT}")
        self._progress.run_on_each(repairs, partial(self._wait_until_healthy, unlock_key), _UNHEALTHY_HINT)

    def _stage(self, repair: NodeRepair, report: Report) -> None:
        if repair.facts.is_broken:
            self._hosts[repair.facts.name].stage(self._bundle, report)

    def _restart(self, repair: NodeRepair, report: Report) -> None:
        host = self._hosts[repair.facts.name]
        if not repair.facts.is_broken:
            try:
                host.restart_daemon(report)
                return self._wait_for_daemon(host, report)
            except CliError:
                if not repair.can_reinstall:
                    raise
            host.stage(self._bundle, report)

        host.replace_release(self._bundle.name, report)
        return self._wait_for_daemon(host, report)

    def _wait_for_daemon(self, host: NodeHost, report: Report) -> None:
        try:
            wait_until(lambda: host.daemon.get("/version"), "shoald to respond", report, self._timeout)
        except CliError as error:
            raise CliError(error.message + host.describe_daemon_log()) from None

    def _wait_until_healthy(self, unlock_key: str, repair: NodeRepair, report: Report) -> None:
        host = self._hosts[repair.facts.name]

        def is_healthy() -> bool:
            if not unlock_key and host.is_locked():
                raise CliError("is a locked manager: run `shoal swarm unlock` on it")
            if problem := host.find_health_problem(unlock_key):
                raise ConnectError(problem)
            return True

        wait_until(is_healthy, "the node to reconnect to its cluster", report, self._timeout)
        self._progress.report(host.name, "repaired", "green")
