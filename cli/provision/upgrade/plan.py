"""Decides whether nodes can be upgraded, and in which order. All functions are pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from cli.provision.checks import check_system
from cli.provision.facts import REBUILD_SEPARATOR, HostFacts
from cli.provision.findings import WARNING, Finding
from cli.provision.nodes import ClusterNode
from cli.provision.versions import check_downgrade, check_version_gap

_DOWN_NODE_HINT = "It is down: if it is lost, remove it with `shoal node rm`"
_MIN_REDUNDANT_MANAGERS = 3  # fewer cannot keep a quorum while one restarts


@dataclass(frozen=True)
class NodeUpgrade:
    """Pairs a host with its node, and names the release that it is to run."""

    facts: HostFacts
    node: ClusterNode
    release: str

    @property
    def directory(self) -> str:
        """The name under which the release is installed. It is rebuilt for a newer Python next to itself, so that it can be reverted."""
        if self.facts.current_release != self.release:
            return self.release
        if self.facts.newer_python:
            return f"{self.release}{REBUILD_SEPARATOR}{self.facts.newer_python}"
        return self.facts.current_directory

    def describe_change(self) -> str:
        if self.facts.has_unfinished_upgrade:
            return "resume"
        if self.facts.current_release == self.release and self.facts.newer_python:
            return f"reinstall for Python {self.facts.newer_python}"
        return "upgrade" if self.is_needed else "none"

    @property
    def is_needed(self) -> bool:
        """Whether the node must be restarted. The unit names another release if someone has run that release's setup since."""
        runs_release = self.facts.current_directory == self.directory and f"/{self.directory}/" in self.facts.shoald
        return not runs_release or self.facts.has_unfinished_upgrade

    @property
    def installed_release(self) -> str:
        is_managed = self.facts.current_release and f"/{self.facts.current_directory}/" in self.facts.shoald
        return self.facts.current_release if is_managed else f"{self.node.version or 'unknown'} (manual)"


def plan_upgrades(
    all_facts: Sequence[HostFacts], nodes: Sequence[ClusterNode], release: str, *, allow_downgrade: bool = False
) -> tuple[list[NodeUpgrade], list[Finding]]:
    """Return the upgrades in order, and the problems.

    Workers go first, so that a bad release is noticed on the least critical nodes. The leader goes last, so that there is one election.
    """
    upgrades: dict[str, NodeUpgrade] = {}
    findings: list[Finding] = []
    for facts in all_facts:
        node = next((node for node in nodes if node.id == facts.node_id), None)
        if node is None:
            text = f"is not a node of this cluster: if it was reinstalled, run `shoal cluster add {facts.name}`"
            findings.append(Finding(facts.name, text))
        elif node.id in upgrades:
            findings.append(Finding(facts.name, f"is the same node as {upgrades[node.id].facts.name}: list it once"))
        else:
            upgrades[node.id] = NodeUpgrade(facts, node, release)
    pending = [upgrade for upgrade in upgrades.values() if upgrade.is_needed]
    for upgrade in upgrades.values():
        findings += _check_host(upgrade)
    if pending:
        findings += _check_versions(pending, nodes, release, allow_downgrade)
        findings += _check_managers(pending, nodes)
    return sorted(upgrades.values(), key=_upgrade_order), findings


def find_quorum_problem(node: ClusterNode, nodes: Iterable[ClusterNode]) -> str:
    """Return why a node must not restart now, or "". With one or two managers, it is enough that no other one is down."""
    managers = [other for other in nodes if other.manager_address]
    if node.id not in {manager.id for manager in managers}:
        return ""
    down = [manager.hostname for manager in managers if manager.id != node.id and not manager.is_reachable_manager]
    remaining = len(managers) - len(down) - 1
    if down and remaining <= len(managers) // 2:
        return f"restarting it would break the quorum while these managers are unreachable: {', '.join(down)}"
    return ""


def _upgrade_order(upgrade: NodeUpgrade) -> tuple[bool, bool, bool, str]:
    node = upgrade.node
    return not upgrade.facts.has_unfinished_upgrade, node.role == "manager", node.is_leader, node.hostname


def check_installation(facts: HostFacts) -> Iterator[Finding]:
    """Check that a release can replace the host's installation."""
    yield from check_system(facts)
    if facts.custom_unit_file:
        yield Finding(
            facts.name,
            f"{facts.custom_unit_file} changes the command line of shoald, which the upgrade replaces: move the flags to "
            "/etc/shoal/shoald.toml, and undo the change",
        )


def _check_host(upgrade: NodeUpgrade) -> Iterator[Finding]:
    facts = upgrade.facts
    if upgrade.is_needed:
        yield from check_installation(facts)
    if not facts.has_unfinished_upgrade and not (facts.daemon and upgrade.node.is_ready):
        yield Finding(facts.name, "is down: find the cause with `shoal doctor` on it, or list only the other hosts")


def _check_versions(
    pending: Sequence[NodeUpgrade], nodes: Sequence[ClusterNode], release: str, allow_downgrade: bool
) -> Iterator[Finding]:
    installed = {upgrade.node.id: upgrade.installed_release for upgrade in pending}
    for node in nodes:
        for finding in check_version_gap(node.hostname, node.version, release):
            yield finding if node.is_ready else Finding(node.hostname, f"{finding.text}. {_DOWN_NODE_HINT}")
        if node.id in installed:
            yield from check_downgrade(node.hostname, installed[node.id], release, is_allowed=allow_downgrade)


def _check_managers(pending: Sequence[NodeUpgrade], nodes: Sequence[ClusterNode]) -> Iterator[Finding]:
    managers = [upgrade for upgrade in pending if upgrade.node.role == "manager"]
    # An unfinished manager may be the one that is down. It goes first, and the quorum is checked again before each restart.
    if not any(upgrade.facts.has_unfinished_upgrade for upgrade in managers):
        for upgrade in managers:
            if problem := find_quorum_problem(upgrade.node, nodes):
                yield Finding(upgrade.facts.name, problem)
    if managers and sum(node.role == "manager" for node in nodes) < _MIN_REDUNDANT_MANAGERS:
        text = "with fewer than three managers, the cluster accepts no changes while one restarts; tasks keep running"
        yield Finding("", text, WARNING)
