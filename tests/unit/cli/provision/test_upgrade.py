"""Tests the plan and the rollout of `shoal cluster upgrade` against simulated hosts, in virtual time."""

import copy
import time
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

import pytest

from cli.api.errors import CliError, ConnectError
from cli.provision.bundle import ReleaseBundle
from cli.provision.facts import DaemonFacts, HostFacts, parse_facts
from cli.provision.findings import ERROR
from cli.provision.nodes import ClusterNode
from cli.provision.progress import HostProgress
from cli.provision.upgrade import lease, rollout
from cli.provision.upgrade.cluster import UpgradingCluster
from cli.provision.upgrade.plan import NodeUpgrade, find_quorum_problem, plan_upgrades
from cli.provision.upgrade.survey import UpgradeSurvey
from common.upgrade_lease import LEASE_LABEL
from common.version import extract_shoal_version
from tests.unit.cli.provision.fakes import debian_host

OLD, NEW = "0.8.0-old", "0.9.0-new"
NORMAL_SPEC = {"Labels": {"team": "ops"}, "Dispatcher": {"HeartbeatPeriod": 7 * 10**9}}


def installed_host(number: int, release: str = OLD, **changes: Any) -> HostFacts:
    shoald = f"/opt/shoal/releases/{release}/bin/shoald"
    facts = debian_host(
        number, current_release=release, shoald=shoald, stored_node_id=f"id{number}", daemon=DaemonFacts(f"id{number}")
    )
    return replace(facts, **changes)


def cluster_nodes(
    managers: int, workers: int = 0, down: tuple[int, ...] = (), version: str = "0.8.0"
) -> list[ClusterNode]:
    """Return nodes numbered from 1, managers first. The first is the leader."""
    return [
        ClusterNode(
            id=f"id{n}",
            hostname=f"node{n}",
            role="manager" if n <= managers else "worker",
            is_ready=n not in down,
            version=version,
            ssh_address=f"admin@node{n}",
            manager_address=f"node{n}:2377" if n <= managers else "",
            is_reachable_manager=n <= managers and n not in down,
            is_leader=n == 1,
        )
        for n in range(1, managers + workers + 1)
    ]


@pytest.mark.parametrize(
    ("managers", "down", "is_allowed"),
    [(1, (), True), (2, (), True), (3, (), True), (3, (1,), True), (3, (2,), False), (4, (2,), False), (5, (2,), True)],
)
def test_manager_restarts_only_if_the_others_keep_the_quorum(
    managers: int, down: tuple[int, ...], is_allowed: bool
) -> None:
    nodes = cluster_nodes(managers, 1, down)
    assert (not find_quorum_problem(nodes[0], nodes)) == is_allowed
    assert not find_quorum_problem(nodes[-1], nodes)


@pytest.mark.parametrize(
    ("hosts", "nodes", "message"),
    [
        ([installed_host(9)], cluster_nodes(3), "is not a node of this cluster"),
        ([installed_host(1), installed_host(1, name="alias")], cluster_nodes(3), "is the same node"),
        ([installed_host(4, NEW)], cluster_nodes(3, 1, down=(4,)), "is down"),
        ([installed_host(4, daemon=None)], cluster_nodes(3, 1), "is down"),
        ([installed_host(1)], cluster_nodes(3, down=(2,)), "would break the quorum"),
        ([installed_host(1, custom_unit_file="/etc/x.conf")], cluster_nodes(3), "/etc/x.conf changes the command line"),
        ([installed_host(1, free_bytes=0)], cluster_nodes(3), "free some space"),
        ([installed_host(1)], cluster_nodes(1, version="0.11.0"), "upgrade the client"),
        ([installed_host(1)], cluster_nodes(1, version="0.1.0"), "upgrade it to 0.8.0 first"),
        ([installed_host(1)], cluster_nodes(1, version=extract_shoal_version("29.7.0")), "upgrade it to 0.8.0 first"),
    ],
)
def test_problems_are_found_before_anything_changes(
    hosts: list[HostFacts], nodes: list[ClusterNode], message: str
) -> None:
    [error] = [finding for finding in plan_upgrades(hosts, nodes, NEW)[1] if finding.severity == ERROR]
    assert message in error.text


@pytest.mark.parametrize(
    ("versions", "release", "refusal"),
    [
        (("0.8.0", "0.8.0"), "0.9.0-a", ""),
        (("0.8.0", "0.9.0"), "0.9.0-a", ""),
        (("0.10.0", "0.10.0"), "0.9.0-a", ""),
        (("0.8.0", "0.7.0"), "0.9.0-a", "upgrade it to 0.8.0 first"),
        (("0.8.0.dev20270101000000", "0.8.0"), "0.9.0-a", "upgrade it to 0.8.0 first"),
        (("0.2.0", "0.2.0"), "0.9.0-a", "upgrade it to 0.8.0 first"),
        (("0.11.0", "0.11.0"), "0.9.0-a", "only adjacent releases"),
    ],
)
def test_no_node_may_skip_a_release(versions: tuple[str, str], release: str, refusal: str) -> None:
    nodes = [replace(node, version=version) for node, version in zip(cluster_nodes(1, 1), versions, strict=True)]
    hosts = [installed_host(1, f"{versions[0]}-old")]

    _, findings = plan_upgrades(hosts, nodes, release, allow_downgrade=True)

    errors = [finding.text for finding in findings if finding.severity == ERROR]
    assert bool(errors) == bool(refusal)
    assert all(refusal in error for error in errors)


class SimulatedCluster(UpgradingCluster):
    """Simulates three managers and a worker. It is also the client of its only manager, for the swarm's spec."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__([self])
        self.hosts = {f"admin@node{n}": SimulatedHost(self, n) for n in range(1, 5)}
        self.spec = NORMAL_SPEC
        self.dns_provider = ""
        self.changes: list[str] = []
        self.change_limit = float("inf")  # the client is killed during this change, which still takes effect
        self.now = 1.0
        clock = SimpleNamespace(
            monotonic=lambda: self.now, sleep=self._sleep, strftime=time.strftime, gmtime=time.gmtime
        )
        monkeypatch.setattr(rollout, "time", clock)
        monkeypatch.setattr(lease, "time", clock)

    def _sleep(self, seconds: float) -> None:
        self.now += seconds

    def record(self, change: str) -> None:
        self.changes.append(change)
        if len(self.changes) == self.change_limit:
            raise SystemExit

    def upgrade(self) -> list[str]:
        """Run the upgrade, and return its warnings."""
        upgrades, findings = plan_upgrades([host.facts for host in self.hosts.values()], self.list_nodes(), NEW)
        assert not findings
        survey = UpgradeSurvey(self, self.hosts, upgrades, [])
        holder = lease.UpgradeLeaseHolder(self)
        with holder.hold(), HostProgress(self.hosts) as progress:
            upgrade = rollout.UpgradeRollout(survey, holder, ReleaseBundle(NEW, b"", False), progress, 60)
            upgrade.run()
        return upgrade.warnings

    def releases(self) -> list[str]:
        return [host.release for host in self.hosts.values()]

    def list_nodes(self) -> list[ClusterNode]:
        return cluster_nodes(3, 1, tuple(host.number for host in self.hosts.values() if not host.is_up))

    def record_address(self, node_id: str, ssh_address: str) -> None:
        pass

    def fetch_unlock_key(self) -> str:
        return ""

    def fetch_dns_provider(self) -> str:
        return self.dns_provider

    def take_backup(self, passphrase: str) -> bytes:
        return b"backup"

    def get(self, path: str) -> Any:
        if path == "/info":
            return {"SystemTime": datetime.fromtimestamp(self.now, UTC).isoformat()}
        return {"Spec": copy.deepcopy(self.spec), "Version": {"Index": 1}}

    def post(self, _: str, spec: Any, version: int) -> None:
        previous = self.spec
        self.spec = spec
        if spec["Dispatcher"] != previous["Dispatcher"]:
            self.record("heartbeat")


class SimulatedHost:
    """Stands in for NodeHost. The daemon needs 3 seconds to start, and the new release runs for `new_lifetime` seconds at a time."""

    def __init__(self, cluster: SimulatedCluster, number: int) -> None:
        self._cluster, self.number, self.name = cluster, number, f"admin@node{number}"
        self.release, self.rollback_release, self.started_at = OLD, "", -100.0
        self.new_lifetime = float("inf")
        self.has_package_index = True

    @property
    def facts(self) -> HostFacts:
        facts = installed_host(self.number, self.release, has_unfinished_upgrade=bool(self.rollback_release))
        return facts if self.is_up else replace(facts, daemon=None)

    @property
    def is_up(self) -> bool:
        lifetime = self.new_lifetime if self.release == NEW else float("inf")
        return (self._cluster.now - self.started_at) % (3 + lifetime) >= 3

    def _restart(self, release: str, change: str) -> None:
        assert all(host.is_up for host in self._cluster.hosts.values() if host is not self)
        assert self._cluster.spec["Dispatcher"]["HeartbeatPeriod"] > 120 * 10**9
        self.release, self.started_at = release, self._cluster.now
        self._cluster.record(f"{change} {self.number}")

    def stage(self, *_: object) -> None:
        pass

    def add_requirement(self, bundle: ReleaseBundle, requirement: str, _: object) -> None:
        if not self.has_package_index:
            raise CliError("No matching distribution")
        self._cluster.record(f"{requirement} {self.number}")

    def store_backup(self, *_: object) -> str:
        self._cluster.record("backup")
        return "/backup"

    def switch_release(self, release: str, _: object) -> None:
        self.rollback_release = self.rollback_release or self.release
        self._restart(release, "switch")

    def revert_release(self, _: object) -> None:
        previous, self.rollback_release = self.rollback_release, ""
        self._restart(previous, "revert")

    def finish_upgrade(self, _: object) -> None:
        self.rollback_release = ""
        self._cluster.record(f"finish {self.number}")

    def find_health_problem(self, _: str) -> str:
        if not self.is_up:
            raise ConnectError("shoald is not running")
        return ""

    def describe_daemon_log(self) -> str:
        return "crashed"


def test_backup_comes_first_then_workers_and_the_leader_last(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = SimulatedCluster(monkeypatch)
    for _ in range(2):
        cluster.upgrade()
    restarts = [f"{step} {n}" for n in (4, 2, 3, 1) for step in ("switch", "finish")]
    assert cluster.changes == ["backup", "heartbeat", *restarts, "heartbeat"]


@pytest.mark.parametrize("lifetime", [0, 3])
def test_node_that_crashes_is_reverted_and_stops_the_upgrade(monkeypatch: pytest.MonkeyPatch, lifetime: int) -> None:
    cluster = SimulatedCluster(monkeypatch)
    cluster.hosts["admin@node3"].new_lifetime = lifetime
    with pytest.raises(CliError, match=r"(?s)node3: did not come back.*healthy again.*crashed.*/backup"):
        cluster.upgrade()
    assert (cluster.releases(), cluster.spec) == ([OLD, NEW, OLD, NEW], NORMAL_SPEC)


def test_upgrade_finishes_after_an_interruption_at_any_change(monkeypatch: pytest.MonkeyPatch) -> None:
    for limit in range(1, 12):
        cluster = SimulatedCluster(monkeypatch)
        cluster.change_limit = limit
        with pytest.raises(SystemExit):
            cluster.upgrade()
        cluster.upgrade()
        assert (cluster.releases(), cluster.spec) == ([NEW] * 4, NORMAL_SPEC)
        assert not any(host.rollback_release for host in cluster.hosts.values())


def test_resumed_upgrade_reverts_the_node_that_the_interrupted_one_broke(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = SimulatedCluster(monkeypatch)
    cluster.hosts["admin@node3"].new_lifetime, cluster.change_limit = 0, 7
    with pytest.raises(SystemExit):
        cluster.upgrade()
    assert cluster.changes[-1] == "switch 3"
    with pytest.raises(CliError, match="healthy again"):
        cluster.upgrade()
    assert (cluster.releases(), cluster.spec) == ([OLD, NEW, OLD, NEW], NORMAL_SPEC)


def test_second_upgrade_is_refused_while_the_first_renews_its_lease(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = SimulatedCluster(monkeypatch)
    first = lease.UpgradeLeaseHolder(cluster)

    def renew_later(seconds: float) -> None:
        cluster.now += seconds
        first.renew()

    monkeypatch.setattr(lease.time, "sleep", renew_later)
    with first.hold():
        with pytest.raises(CliError, match="another upgrade or repair is running"):
            cluster.upgrade()
        assert LEASE_LABEL in cluster.spec["Labels"]
    assert (cluster.changes, cluster.spec) == ([], NORMAL_SPEC)


def test_client_that_lost_its_lease_restarts_no_further_node(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = SimulatedCluster(monkeypatch)

    def suspend_laptop(_: object) -> None:
        cluster.now += 61
        lease.UpgradeLeaseHolder(cluster).renew()

    monkeypatch.setattr(cluster.hosts["admin@node4"], "finish_upgrade", suspend_laptop)
    with pytest.raises(CliError, match="another upgrade"):
        cluster.upgrade()
    assert cluster.releases() == [OLD, OLD, OLD, NEW]
    assert LEASE_LABEL in cluster.spec["Labels"]


def test_managers_get_the_dns_providers_packages_before_any_restart(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = SimulatedCluster(monkeypatch)
    cluster.dns_provider = "route53"
    cluster.hosts["admin@node3"].has_package_index = False

    (warning,) = cluster.upgrade()

    assert sorted(cluster.changes[:3]) == ["backup", "dns-lexicon[route53] 1", "dns-lexicon[route53] 2"]
    assert warning.startswith("admin@node3 cannot use DNS-01 challenges")
    assert cluster.releases() == [NEW] * 4


@pytest.mark.parametrize(
    ("installed", "newer_python", "directory", "change"),
    [
        (NEW, "", NEW, "none"),
        (NEW, "3.13", f"{NEW}-python3.13", "reinstall for Python 3.13"),
        (f"{NEW}-python3.13", "", f"{NEW}-python3.13", "none"),
        (f"{NEW}-python3.13", "3.15", f"{NEW}-python3.15", "reinstall for Python 3.15"),
        (f"{OLD}-python3.13", "3.15", NEW, "upgrade"),
    ],
)
def test_release_is_rebuilt_once_for_a_newer_python(
    installed: str, newer_python: str, directory: str, change: str
) -> None:
    output = (
        f"current_release={installed}\nshoald=/opt/shoal/releases/{installed}/bin/shoald\nnewer_python={newer_python}"
    )
    upgrade = NodeUpgrade(parse_facts("node1", output), cluster_nodes(1)[0], NEW)
    assert (upgrade.directory, upgrade.describe_change()) == (directory, change)
    assert upgrade.is_needed == (change != "none")
    assert upgrade.installed_release in (OLD, NEW)
