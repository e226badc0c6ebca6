"""Applies an upgrade plan: stage the release everywhere, take a backup, then restart one node at a time."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from cli.api.errors import ApiError, CliError, ConnectError
from cli.escape import echo
from cli.provision.bundle import ReleaseBundle
from cli.provision.progress import RESUME_HINT, HostProgress, Report, wait_until
from cli.provision.upgrade.cluster import UpgradingCluster
from cli.provision.upgrade.lease import UpgradeLeaseHolder
from cli.provision.upgrade.node import NodeHost
from cli.provision.upgrade.plan import NodeUpgrade, find_quorum_problem
from cli.provision.upgrade.survey import UpgradeSurvey
from common.web.dns_provider_packages import provider_requirement

STABLE_PERIOD = 5.0  # seconds for which a restarted node must stay healthy, so that a crash loop is noticed
_STAGED = "installed, waiting for its turn"
_POLL_INTERVAL = 1.0  # seconds
_RESTART_ALLOWANCE = 180.0  # seconds that systemd may take to stop the daemon twice


def recover_stranded_hosts(hosts: Sequence[NodeHost], timeout: float) -> None:
    """Wait for hosts whose unfinished upgrade has left the cluster without a leader. If none appears, revert them and raise CliError.

    The lease is unreadable without a manager, so only waiting distinguishes a broken release from another client's restart.
    """
    echo(f"Waiting up to {timeout:.0f}s for a manager that an unfinished upgrade restarted", err=True)
    with suppress(CliError):
        wait_until(UpgradingCluster([host.daemon for host in hosts]).has_leader, "a leader", lambda _: None, timeout)
        return

    with HostProgress(host.name for host in hosts) as progress:
        progress.run_on_each({host.name: host for host in hosts}, NodeHost.revert_release)
    raise CliError(
        f"The cluster did not respond after an interrupted upgrade, so {', '.join(host.name for host in hosts)} was reverted. "
        f"`journalctl -u shoald` shows the cause. {RESUME_HINT}"
    )


class UpgradeRollout:
    """Upgrades the nodes that need it. `timeout` is the time in seconds that each has to become healthy."""

    def __init__(
        self,
        survey: UpgradeSurvey,
        lease: UpgradeLeaseHolder,
        bundle: ReleaseBundle,
        progress: HostProgress,
        timeout: float,
    ) -> None:
        self._cluster, self._hosts, self._upgrades = survey.cluster, survey.hosts, survey.upgrades
        self._pending = {upgrade.facts.name: upgrade for upgrade in survey.upgrades if upgrade.is_needed}
        self._lease = lease
        self._bundle = bundle
        self._progress = progress
        self._timeout = timeout
        self._unlock_key = ""
        self.backup_note = ""  # where the backup is, once it is taken
        self.warnings: list[str] = []

    def run(self) -> None:
        """Raise CliError at the first node that fails, after reverting it. Earlier nodes keep the new release."""
        for upgrade in self._upgrades:
            if not upgrade.node.ssh_address:
                self._cluster.record_address(upgrade.node.id, upgrade.facts.name)
            if not upgrade.is_needed:
                self._progress.report(upgrade.facts.name, "up to date", "green")
        if self._pending:
            self._progress.run_on_each(self._pending, self._stage, f"No node was restarted. {RESUME_HINT}")
        self._install_dns_packages()
        if self._pending:
            self._unlock_key = self._cluster.fetch_unlock_key()
            self._take_backup()
            self._restart_nodes()

    def _bundle_for(self, upgrade: NodeUpgrade) -> ReleaseBundle:
        return self._bundle._replace(name=upgrade.directory)

    def _stage(self, upgrade: NodeUpgrade, report: Report) -> None:
        self._hosts[upgrade.facts.name].stage(self._bundle_for(upgrade), report)
        report(_STAGED)

    def _install_dns_packages(self) -> None:
        """Add the DNS provider's packages to the release on every manager. A repair may have upgraded some already."""
        requirement = provider_requirement(self._cluster.fetch_dns_provider())
        managers = {upgrade.facts.name: upgrade for upgrade in self._upgrades if upgrade.node.role == "manager"}
        if requirement and managers:
            self._progress.run_on_each(managers, partial(self._install_requirement, requirement))

    def _install_requirement(self, requirement: str, upgrade: NodeUpgrade, report: Report) -> None:
        host = self._hosts[upgrade.facts.name]
        try:
            host.add_requirement(self._bundle_for(upgrade), requirement, report)
        except CliError as error:  # certificates stay valid for now, so the upgrade continues
            self.warnings.append(
                f"{host.name} cannot use DNS-01 challenges, because {requirement} was not installed: {error.message}\n"
                "  `shoal doctor` shows the command that installs it."
            )
        report(_STAGED if upgrade.is_needed else "up to date")

    def _take_backup(self) -> None:
        """Store a backup on a manager, whose disk holds the same secrets. Under autolock it does not, so the backup is encrypted."""
        holder = max(self._upgrades, key=lambda upgrade: (upgrade.node.role == "manager", upgrade.node.is_leader))
        if holder.node.role != "manager":
            self.backup_note = "No backup was taken, because only workers were listed."
            return
        name = f"before-{self._bundle.name}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}.backup"
        path = self._hosts[holder.facts.name].store_backup(self._cluster.take_backup(self._unlock_key), name)
        passphrase = ", encrypted with the unlock key" if self._unlock_key else ""
        self.backup_note = f"The backup is {path} on {holder.facts.name}{passphrase}."

    def _restart_nodes(self) -> None:
        self._lease.extend_heartbeat_period(2 * self._timeout + _RESTART_ALLOWANCE)
        outcome = f"The upgrade has stopped. {self.backup_note} Fix the cause. {RESUME_HINT}"
        for name, upgrade in self._pending.items():
            self._progress.run_on_each({name: upgrade}, self._upgrade_node, outcome)

    def _upgrade_node(self, upgrade: NodeUpgrade, report: Report) -> None:
        host = self._hosts[upgrade.facts.name]
        if problem := self._wait_until_resolved(partial(self._find_restart_obstacle, upgrade), report):
            raise CliError(f"not upgraded: {problem}")
        try:
            host.switch_release(upgrade.directory, report)
            problem = self._wait_until_healthy(upgrade, report)
        except CliError as error:
            problem = error.message
        if problem:
            log = host.describe_daemon_log()
            outcome = self._revert(upgrade, report)
            raise CliError(f"did not come back: {problem}\n  {outcome}{log}")
        host.finish_upgrade(report)
        self._progress.report(host.name, "upgraded", "green")

    def _revert(self, upgrade: NodeUpgrade, report: Report) -> str:
        """Restore the previous installation, and return the outcome as a sentence."""
        try:
            with suppress(ApiError, ConnectError):  # only another client's lease prevents the revert
                self._lease.renew()
            self._hosts[upgrade.facts.name].revert_release(report)
        except CliError as error:
            return f"It could not be reverted: {error.message}"
        if problem := self._wait_until_healthy(upgrade, report):
            return f"It was reverted, but is still unhealthy: {problem}"
        return "It was reverted, and is healthy again."

    def _find_restart_obstacle(self, upgrade: NodeUpgrade) -> str:
        self._lease.renew()
        return find_quorum_problem(upgrade.node, self._cluster.list_nodes())

    def _wait_until_healthy(self, upgrade: NodeUpgrade, report: Report) -> str:
        def find_problem() -> str:
            if problem := self._hosts[upgrade.facts.name].find_health_problem(self._unlock_key):
                return problem
            node = next((node for node in self._cluster.list_nodes() if node.id == upgrade.node.id), None)
            if node is None or not node.is_ready:
                return "the managers do not list the node as Ready"
            return "the manager is not in the quorum" if node.manager_address and not node.is_reachable_manager else ""

        return self._wait_until_resolved(find_problem, report, STABLE_PERIOD)

    def _wait_until_resolved(self, find_problem: Callable[[], str], report: Report, stable_period: float = 0) -> str:
        """Poll until there has been no problem for `stable_period` seconds, and return "". After the timeout, return the problem."""
        deadline, resolved_at = time.monotonic() + self._timeout, None
        while True:
            try:
                problem = find_problem()
            except (ApiError, ConnectError) as error:
                problem = error.message
            now = time.monotonic()
            if problem and now >= deadline:
                return problem
            resolved_at = None if problem else resolved_at or now
            if resolved_at and now - resolved_at >= stable_period:
                return ""
            report(f"waiting: {problem.splitlines()[0]}" if problem else "checking that it stays healthy")
            time.sleep(_POLL_INTERVAL)
