"""Computes the findings of one view, without I/O."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from functools import cached_property
from typing import Any

from common.model import (
    Node,
    Service,
    Stack,
    VolumePlacement,
)
from common.protocol.checkup import ERROR
from common.web.service_routes import explicit_web_routes
from manager.context import Context
from manager.findings.advice import advice_findings
from manager.findings.cluster import cluster_findings
from manager.findings.dashboard_domain import dashboard_domain_findings
from manager.findings.disks import full_disk_findings
from manager.findings.expiry import UnsealSecret
from manager.findings.finding import Finding, SubjectType
from manager.findings.nodes import ingress_findings, node_findings, probe_findings
from manager.findings.overdue import service_overdue_findings
from manager.findings.separate_alerts import with_separate_alert
from manager.findings.services import service_findings
from manager.findings.stacks import stack_findings
from manager.findings.verdict import ServiceAssessor, ServiceVerdict
from manager.findings.volumes import volume_findings
from manager.scheduling.allocator.nodes import NodeAddressChecker
from manager.state.stack_policy import (
    owner_policy,
    select_for_cluster_status,
)
from manager.state.web.dashboard_domain import get_dashboard_domain
from manager.store.base import StoreView
from manager.web_dns import HostnameChecker

Subject = Service | Stack | VolumePlacement | Node
SUBJECT_CLASSES: tuple[type[Any], ...] = (Service, Stack, VolumePlacement, Node)


class Finder:
    """Finds the problems of subjects, and of the cluster as a whole. `view` must be unrestricted."""

    def __init__(
        self, view: StoreView, hostnames: HostnameChecker | None, unseal: UnsealSecret, *, uses_raft: bool
    ) -> None:
        self._view = view
        self._hostnames = hostnames
        self._unseal = unseal
        self._uses_raft = uses_raft
        self._assessor = ServiceAssessor(view, hostnames, unseal)
        self._addresses = NodeAddressChecker(view)
        self._verdicts: dict[str, ServiceVerdict] = {}

    def assess(self, service: Service) -> ServiceVerdict:
        if service.id not in self._verdicts:
            self._verdicts[service.id] = self._assessor.assess(service)
        return self._verdicts[service.id]

    def check_subject(self, subject: Subject) -> list[Finding]:
        findings = self._subject_findings(subject)
        policy = owner_policy(self._view, subject)
        if policy.affects_cluster_status:
            return findings
        return [with_separate_alert(finding, policy.member) for finding in findings]

    def _subject_findings(self, subject: Subject) -> list[Finding]:
        if isinstance(subject, Stack):
            return [*stack_findings(self._view, subject)]
        if isinstance(subject, VolumePlacement):
            return [*volume_findings(self._view, subject)]
        if isinstance(subject, Node):
            return [*node_findings(self._view, subject, self._addresses, has_routes=self._has_routes)]
        if subject.pending_delete:
            return []
        return service_findings(self._view, subject, self.assess(subject), self._unseal)

    def check_cluster(self) -> list[Finding]:
        findings = [*cluster_findings(self._view, uses_raft=self._uses_raft)]
        return [*findings, *dashboard_domain_findings(self._view, self._hostnames)]

    def check_all(self) -> list[Finding]:
        """Return the findings that affect the cluster's status."""
        subjects = list_production_subjects(self._view)
        findings = [finding for subject in subjects for finding in self.check_subject(subject)]
        for node in self._view.all(Node):
            findings += probe_findings(node, node.description.failed_checks or ())
        return order_findings([*findings, *self.check_cluster()])

    def check_applications(self, subjects: Sequence[Subject], *, names_neighbors: bool) -> list[Finding]:
        """Return the findings that concern these services, stacks and volumes."""
        findings = [finding for subject in subjects for finding in self.check_subject(subject)]
        findings += service_overdue_findings(self._view, {each.id for each in subjects if isinstance(each, Service)})
        has_routes = any(isinstance(each, Service) and explicit_web_routes(each.spec) for each in subjects)
        for node in self._view.find(Node, "ingress_error", "true"):
            findings += ingress_findings(node, has_routes=has_routes)
        findings += full_disk_findings(self._view, subjects, names_consumer=names_neighbors)
        return order_findings(findings)

    def list_advice(self) -> list[Finding]:
        return [*advice_findings(self._view, uses_raft=self._uses_raft)]

    @cached_property
    def _has_routes(self) -> bool:
        """Whether the dashboard, or a service that affects the cluster's status, has a route."""
        view = self._view
        if get_dashboard_domain(view):
            return True
        routed = (service for address in view.sizes(Service, "web") for service in view.find(Service, "web", address))
        return any(owner_policy(view, service).affects_cluster_status for service in routed)


def create_finder(context: Context, view: StoreView) -> Finder:
    return Finder(view, context.hostname_checker, context.vault.unseal_secret, uses_raft=context.group.votes)


def list_subjects(view: StoreView) -> list[Subject]:
    return [subject for kind in SUBJECT_CLASSES for subject in view.all(kind)]


def list_production_subjects(view: StoreView) -> list[Subject]:
    return select_for_cluster_status(view, list_subjects(view))


def order_findings(findings: Iterable[Finding]) -> list[Finding]:
    """Remove duplicates, and put errors first. The findings of one subject keep their order."""
    unique: dict[Hashable, Finding] = {}
    for finding in findings:
        unique.setdefault(finding.identity, finding)
    return sorted(unique.values(), key=_rank_finding)


def _rank_finding(finding: Finding) -> tuple[bool, int, str]:
    return finding.level != ERROR, [*SubjectType].index(finding.kind.value.subject_type), finding.subject
