"""Decides how to repair nodes whose shoald does not run, or could not start again. All functions are pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cli.provision.checks import check_running_release
from cli.provision.facts import HostFacts
from cli.provision.findings import ERROR, Finding
from cli.provision.upgrade.plan import check_installation
from cli.provision.versions import check_downgrade, check_version_gap


class RepairRequest(NamedTuple):
    release: str
    allow_downgrade: bool = False
    is_upgrade: bool = False  # an intact release that does not start may be replaced
    timeout: float = 120.0  # seconds for a daemon to start, and again for its node to become healthy


class NodeRepair(NamedTuple):
    """Describes a repair. The installed release is started if it is intact, and the client's release is the fallback."""

    facts: HostFacts
    can_reinstall: bool

    def describe_problem(self) -> str:
        return "the installation is broken" if self.facts.is_broken else "shoald does not respond"

    def describe_steps(self, release: str) -> str:
        if self.facts.is_broken:
            return f"reinstall as {release}, keep all data"
        return "restart shoald, upgrade it if that fails" if self.can_reinstall else "restart shoald"


def needs_repair(facts: HostFacts) -> bool:
    """Return whether the host is a node that needs a repair. An interrupted upgrade is resumed or reverted instead."""
    if not facts.has_cluster_identity:
        return False
    if facts.daemon:
        return facts.is_broken and bool(facts.shoald or facts.current_release)  # otherwise systemd did not start it
    return facts.is_broken or not facts.has_unfinished_upgrade


def plan_repairs(hosts: Sequence[HostFacts], request: RepairRequest) -> tuple[list[NodeRepair], list[Finding]]:
    """Return the repairs and the problems. Managers go first, because workers need them to become healthy."""
    repairs = []
    findings = []
    for facts in sorted(hosts, key=lambda facts: facts.stored_role != "manager"):
        obstacles = [*_check_reinstallation(facts, request)]
        if facts.is_broken:
            findings += obstacles
            can_reinstall = True
        else:
            is_other_release = request.is_upgrade and facts.current_release != request.release
            can_reinstall = is_other_release and all(finding.severity != ERROR for finding in obstacles)
        repairs.append(NodeRepair(facts, can_reinstall))
    return repairs, findings


def check_member_releases(members: Sequence[HostFacts]) -> Iterator[Finding]:
    """Report the running nodes that a reinstalled manager would refuse."""
    for facts in members:
        if not needs_repair(facts):
            yield from check_running_release(facts)


def _check_reinstallation(facts: HostFacts, request: RepairRequest) -> Iterator[Finding]:
    installed = facts.installed_release
    yield from check_installation(facts)
    yield from check_version_gap(facts.name, installed, request.release)
    yield from check_downgrade(facts.name, installed, request.release, is_allowed=request.allow_downgrade)
