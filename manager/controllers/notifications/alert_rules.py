"""Derives alerts from doctor findings and service health. All functions are pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from common.model import Alert, Node, Service
from common.protocol.checkup import ERROR, WARNING, Finding, sort_findings
from manager.api.cluster_checks import ClusterState, accounts, certificates, nodes, quorum, service_findings, web
from manager.api.summaries import stack_name_of
from manager.state.canary import awaits_approval
from manager.state.health import HEALTHY, assess_health
from manager.state.lookup import node_name
from manager.state.runs import last_run_error
from manager.store.base import View

SERVICES, NODES, QUORUM, CERTIFICATES, DISK, WEB, BACKUPS, UPDATES, ACCOUNTS = TOPICS = (
    "services",
    "nodes",
    "quorum",
    "certificates",
    "disk",
    "web",
    "backups",
    "updates",
    "accounts",
)
SERVICE_TOPICS = (SERVICES, UPDATES)
NODE_TOPICS = (CERTIFICATES, DISK, BACKUPS)  # topics that only the node itself can check
_MAX_TEXT_LENGTH = 500  # characters
_RESOLUTION_MESSAGES = {
    NODES: "it is back",
    QUORUM: "enough managers can be reached again",
    CERTIFICATES: "the certificates are good again",
    DISK: "the disk has room again",
    WEB: "nothing is wrong with web addresses any more",
    BACKUPS: "its volumes are saved again",
    ACCOUNTS: "registries take the cluster's accounts again",
}


def cluster_alerts(view: View, votes: bool) -> Iterator[Alert]:
    """Yield the cluster-wide alerts. `votes` is true if the managers use Raft instead of etcd."""
    known = ClusterState(view, votes=votes)
    for check in (quorum, nodes, certificates, web, accounts):
        yield from _alerts_from_findings(check(known))


def service_alerts(view: View, service: Service) -> Iterator[Alert]:
    for found in service_findings(view, service):
        yield _alert_from_finding(found, service.spec.name, stack_name_of(service))


def node_alerts(node: Node, findings: Iterable[Finding]) -> list[Alert]:
    """Return the alerts for the findings that a node reported."""
    about = node_name(node)
    return [
        _alert_from_finding(found, about)
        for found in sort_findings(findings)
        if found.topic in NODE_TOPICS and _is_alertable(found)
    ]


def resolution_message(view: View, fault: Alert, examined: Collection[str]) -> str:
    """Describe how an inactive alert was resolved, or return "" if that is not confirmed yet.

    `examined` holds the names of the nodes that have reported their findings.
    """
    if fault.topic in SERVICE_TOPICS:
        service = next(iter(view.find(Service, "name", fault.about)), None)
        if service is None:
            return f"service {fault.about} was removed"
        if fault.topic == UPDATES:
            return "" if awaits_approval(service) else f"the update of service {fault.about} waits for nobody any more"
        well = assess_health(view, service).state == HEALTHY and not last_run_error(service)
        return f"service {fault.about} is well again" if well else ""
    if not fault.about:
        return _RESOLUTION_MESSAGES[fault.topic]
    node = next(iter(view.find(Node, "hostname", fault.about)), None)
    if node is None:
        return f"node {fault.about} was removed"
    known = node.status.state == "ready" if fault.topic in (NODES, WEB) else fault.about in examined
    return f"node {fault.about}: {_RESOLUTION_MESSAGES[fault.topic]}" if known else ""


def _alerts_from_findings(findings: Iterable[Finding]) -> Iterator[Alert]:
    return (_alert_from_finding(found, found.node) for found in findings if _is_alertable(found))


def _is_alertable(found: Finding) -> bool:
    return found.level in (ERROR, WARNING)


def _alert_from_finding(found: Finding, about: str, stack: str = "") -> Alert:
    text = f"node {about}: {found.text}" if about and found.topic not in SERVICE_TOPICS else found.text
    return Alert(
        topic=found.topic, about=about, stack=stack, level=found.level, text=text[:_MAX_TEXT_LENGTH], next=found.next
    )
