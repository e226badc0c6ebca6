"""Applies a plan in phases: install, create the cluster, join, promote, and verify the network.

All hosts join as workers, and managers are then promoted one at a time. An interrupted join therefore never affects the quorum.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path
from cli.node_addresses import login_labels
from cli.provision import install
from cli.provision.address_change import change_address
from cli.provision.addresses import depends_on_ipv6, is_ipv6
from cli.provision.bundle import ReleaseBundle
from cli.provision.facts import parse_daemon_info
from cli.provision.findings import ERROR, WARNING, Finding
from cli.provision.nodes import fetch_node, list_nodes, update_node
from cli.provision.plan import CLUSTER_NAME_LABEL, HostPlan, Step
from cli.provision.progress import HostProgress, Report, commit_change, wait_until
from cli.provision.replacement import replace_node
from cli.provision.store import install_certificates, move_state_to_etcd
from cli.provision.survey import Survey
from cli.provision.traffic import JoinedHost, verify_traffic
from common.protocol import checkup
from common.text.addresses import bracket_ipv6

if TYPE_CHECKING:
    from common.responses.doctor import CheckupJson, DoctorFindingJson

_MAX_OVERLAY_TESTS = 3  # a node that was just promoted may still be reconnecting


class ClusterFormation:
    """Makes the surveyed hosts nodes of the cluster of `manager`, which is the first host's daemon for a new cluster."""

    def __init__(self, survey: Survey, bundle: ReleaseBundle, manager: DaemonClient, progress: HostProgress) -> None:
        self._hosts = survey.hosts
        self._plans = {plan.facts.name: plan for plan in survey.plans}
        self._is_encrypted = survey.cluster.is_encrypted
        self._address_change = survey.address_change
        self._volume_pool = survey.volume_pool
        self._is_development = survey.is_development
        self._etcd = survey.etcd
        self._bundle = bundle
        self._manager = manager
        self._progress = progress
        self._node_ids: dict[str, str] = {}  # by host name

    def form(self, cluster_name: str = "") -> None:
        """Run all steps of the plan. Raises CliError."""
        run = self._progress.run_on_each
        run(self._plans, self._install)
        run(self._plans_with(Step.INIT), partial(self._init, cluster_name))
        if self._address_change:
            first_host = next(iter(self._plans))  # the node itself may have no line in the progress display
            run({first_host: self._address_change}, partial(change_address, self._manager))
        self._node_ids = dict(zip(self._plans, run(self._plans, self._join), strict=True))
        for name, plan in self._plans.items():
            if plan.former_node:
                run({name: plan.former_node}, partial(replace_node, self._manager, self._node_ids[name]))
        for name, plan in self._plans.items():
            if plan.is_manager:
                run({name: plan}, self._promote)

    def verify_network(self) -> list[Finding]:
        """Test the links between the nodes and then real container traffic, and return the problems. Raises CliError."""
        for name in self._plans:
            self._progress.report(name, "testing the overlay network")
        request = {"DataPathNodes": [*self._node_ids.values()]}
        for _ in range(_MAX_OVERLAY_TESTS):
            report: CheckupJson = self._manager.post(checkup.CHECKUP_PATH, request)
            findings = self._overlay_findings(report)
            if all(finding.severity == WARNING for finding in findings):
                break
        if all(finding.severity == WARNING for finding in findings):
            joined = [
                JoinedHost(self._hosts[name], plan.facts, self._node_ids[name]) for name, plan in self._plans.items()
            ]
            findings += verify_traffic(self._manager, joined, self._progress)

        failed = {finding.host for finding in findings if finding.severity == ERROR}
        for name, plan in self._plans.items():
            if plan.facts.hostname in failed:
                self._progress.report(name, "failed the network test", "red")
            else:
                self._progress.report(name, f"ready ({'manager' if plan.is_manager else 'worker'})", "green")
        return findings

    def find_unavailable_features(self) -> list[Finding]:
        """Return a warning for each optional program that the setup could not install, with the feature that needs it."""
        try:
            report: CheckupJson = self._manager.post(checkup.CHECKUP_PATH, {})
        except CliError as error:
            return [Finding("", f"cannot check for unavailable features: {error.message}: run `shoal doctor`", WARNING)]

        hostnames = {plan.facts.hostname for plan in self._plans.values()}
        return [
            Finding(finding["node"], _describe_finding(finding), WARNING)
            for finding in report["findings"]
            if finding["topic"] == checkup.PROGRAMS and finding["node"] in hostnames
        ]

    def _overlay_findings(self, report: CheckupJson) -> list[Finding]:
        hostnames = [plan.facts.hostname for plan in self._plans.values()]
        findings = [
            Finding(
                f["node"],
                _describe_finding(f),
                ERROR if f["level"] == checkup.ERROR else WARNING,
            )
            for f in report["findings"]
        ]
        return findings + [
            Finding(name, "was not tested: run `shoal doctor`") for name in hostnames if name not in report["nodes"]
        ]

    def _plans_with(self, step: Step) -> Mapping[str, HostPlan]:
        return {name: plan for name, plan in self._plans.items() if step in plan.steps}

    def _install(self, plan: HostPlan, report: Report) -> None:
        host = self._hosts[plan.facts.name]
        if Step.INSTALL_PYTHON in plan.steps:
            install.install_python_on_new_host(host, plan.facts, report)
        if Step.STAGE in plan.steps:
            install.stage_release(host, self._bundle, report)
        if Step.ACTIVATE in plan.steps:
            install.activate_release(
                host, self._bundle.name, self._volume_pool, report, is_development=self._is_development
            )
        install.grant_socket_access(host, plan.facts, report)
        install.wait_for_daemon(host, report)
        report("Shoal is running")

    def _init(self, cluster_name: str, plan: HostPlan, report: Report) -> None:
        if self._etcd:
            move_state_to_etcd(self._manager, self._etcd, report)
        needs_ipv6 = any(depends_on_ipv6(each.facts) for each in self._plans.values())
        init_cluster(
            self._manager, cluster_name, plan.address, report, is_encrypted=self._is_encrypted, needs_ipv6=needs_ipv6
        )

    def _join(self, plan: HostPlan, report: Report) -> str:
        """Make the host a ready node, and return its ID."""
        daemon = self._hosts[plan.facts.name].daemon
        if Step.JOIN in plan.steps:
            report("joining the cluster")
            request = {
                "RemoteAddrs": [
                    node.manager_address for node in list_nodes(self._manager) if node.is_reachable_manager
                ],
                "JoinToken": self._manager.get("/swarm")["JoinTokens"]["Worker"],
                "AdvertiseAddr": bracket_ipv6(plan.address),
                "SkipLinkTest": True,
            }
            _enter_cluster(daemon, "/swarm/join", request)
        node_id = parse_daemon_info(daemon.get("/info")).node_id
        wait_until(
            partial(has_joined, self._manager, node_id), "the node to become ready and report its address", report
        )
        labels = login_labels(self._hosts[plan.facts.name].destination)
        commit_change(lambda: update_node(self._manager, node_id, labels=labels), report)
        self._remove_abandoned_nodes(plan.facts.hostname, node_id)
        report("joined")
        return node_id

    def _remove_abandoned_nodes(self, hostname: str, node_id: str) -> None:
        """Remove the entries of joins during which the host crashed. With duplicate hostnames, an entry may be another host's."""
        if sum(plan.facts.hostname == hostname for plan in self._plans.values()) == 1:
            for node in list_nodes(self._manager):
                if node.hostname == hostname and node.id != node_id and node.role == "worker" and not node.version:
                    self._manager.delete(object_path("nodes", node.id))

    def _promote(self, plan: HostPlan, report: Report) -> None:
        node_id, daemon = self._node_ids[plan.facts.name], self._hosts[plan.facts.name].daemon
        if Step.PROMOTE in plan.steps:
            report("promoting to manager")
            if self._etcd:
                install_certificates(daemon, self._etcd)
            commit_change(lambda: update_node(self._manager, node_id, Role="manager"), report)
        wait_until(
            lambda: fetch_node(self._manager, node_id).is_reachable_manager and list_nodes(daemon),
            "the manager to join the quorum",
            report,
        )
        report("joined")


def has_joined(manager: DaemonClient, node_id: str) -> bool:
    """The first node stays ready from when it was standalone, but reports its address only once it has reconnected."""
    node = fetch_node(manager, node_id)
    return node.is_ready and bool(node.data_path)


def _describe_finding(finding: DoctorFindingJson) -> str:
    return f"{finding['text']}: {finding['next']}" if finding["next"] else finding["text"]


def init_cluster(
    daemon: DaemonClient, name: str, address: str, report: Report, *, is_encrypted: bool, needs_ipv6: bool
) -> None:
    """Make a standalone node the manager of a new cluster. Raises CliError."""
    wait_until(lambda: list_nodes(daemon), "the manager to start", report)
    report("creating the cluster")
    request = {
        "AdvertiseAddr": bracket_ipv6(address),
        "DataPathEncryption": is_encrypted,
        "DefaultIPv6": is_ipv6(address) or needs_ipv6,
        "RebalanceStateless": True,
        "Spec": {"Labels": {CLUSTER_NAME_LABEL: name}},
    }
    _enter_cluster(daemon, "/swarm/init", request)
    wait_until(lambda: list_nodes(daemon)[0].is_reachable_manager, "the manager to restart", report)


def _enter_cluster(daemon: DaemonClient, path: str, request: dict[str, Any]) -> None:
    """Initialize or join. An error does not count if the node has entered a cluster: it was slow, or an interrupted run got there first."""
    try:
        daemon.post(path, request)
    except ApiError as error:
        if not parse_daemon_info(daemon.get("/info")).address:
            raise CliError(error.reason) from None
