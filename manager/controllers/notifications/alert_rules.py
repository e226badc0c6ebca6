"""Derives alerts from doctor findings and service health. All functions are pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from msgspec.structs import replace

from common.model import Alert, Node, Service, Stack, VolumePlacement
from common.model.stack import DEPLOYED, DEPLOYING, FAILED, REACHED_STATES, ROLLED_BACK
from common.protocol.checkup import ERROR, WARNING, DoctorFinding, sort_findings
from common.text.commits import format_commit
from manager.api.cluster_checks import (
    ClusterCheckInput,
    check_accounts,
    check_certificates,
    check_cluster_backups,
    check_disk_pressure,
    check_nodes,
    check_quorum,
    check_web,
    service_findings,
)
from manager.api.expiry import ExpiryFinding
from manager.api.summaries import stack_name_of
from manager.api.volume_checks import loss_findings, replica_findings
from manager.stacks.builds import describe_sync_remedy, find_failing_build
from manager.state.canary import awaits_approval
from manager.state.health import HEALTHY, assess_health
from manager.state.lookup import node_name
from manager.state.progress_lookup import current_progress
from manager.state.runs import last_run_error
from manager.state.volumes import find_volume_placement, services_pinned_to_volume
from manager.store.base import StoreView
from manager.web_dns import HostnameChecker

SERVICES, NODES, QUORUM, CERTIFICATES, DISK, WEB, BACKUPS, UPDATES, ACCOUNTS, LOSSES, REPLICATION, DEPLOYS = TOPICS = (
    "services",
    "nodes",
    "quorum",
    "certificates",
    "disk",
    "web",
    "backups",
    "updates",
    "accounts",
    "losses",
    "replication",
    "deploys",
)
SERVICE_TOPICS = (SERVICES, UPDATES, DEPLOYS)
VOLUME_TOPICS = (LOSSES, REPLICATION)
NODE_TOPICS = (CERTIFICATES, DISK, BACKUPS)  # topics that only the node itself can check
_CLUSTER_CHECKS = (
    check_quorum,
    check_nodes,
    check_disk_pressure,
    check_certificates,
    check_web,
    check_accounts,
    check_cluster_backups,
)
_STACK_SUBJECT = "stack "  # the name of a service has no space
_MAX_TEXT_LENGTH = 500  # characters
_RESOLUTION_MESSAGES = {
    NODES: "back online",
    QUORUM: "quorum is healthy again",
    CERTIFICATES: "certificate problems are resolved",
    DISK: "disk space has recovered",
    WEB: "web routes are healthy again",
    BACKUPS: "backups are succeeding again",
    ACCOUNTS: "the cluster's registry credentials are working again",
    LOSSES: "the data loss was acknowledged or reverted",
    REPLICATION: "the replicas are up to date again",
}


def cluster_alerts(view: StoreView, uses_raft: bool) -> Iterator[Alert]:
    state = ClusterCheckInput(view, uses_raft=uses_raft)
    for check in _CLUSTER_CHECKS:
        yield from _alerts_from_findings(check(state))
    for placement in view.all(VolumePlacement):
        yield from _volume_alerts(view, placement)


def _volume_alerts(view: StoreView, placement: VolumePlacement) -> Iterator[Alert]:
    name = placement.spec.name
    for topic, findings in ((LOSSES, loss_findings), (REPLICATION, replica_findings)):
        if finding := next(findings(view, placement), None):
            stack = next((stack_name_of(service) for service, _ in services_pinned_to_volume(view, name)), "")
            yield _alert_from_finding(replace(finding, topic=topic), name, stack)


def service_alerts(view: StoreView, service: Service, hostnames: HostnameChecker | None = None) -> Iterator[Alert]:
    progress = current_progress(view, service)
    is_unfinished = progress is not None and progress.state in (DEPLOYING, FAILED)
    deploy = _describe_deploy(view, service) if is_unfinished else ""
    for finding in service_findings(view, service, hostnames):
        text = f"{finding.text}; deployed{deploy}" if deploy else finding.text
        yield _alert_from_finding(replace(finding, text=text), service.spec.name, stack_name_of(service))

    if progress and progress.state == ROLLED_BACK:
        text = f"the deploy of service {service.spec.name}{_describe_deploy(view, service)} failed: {progress.error}"
        finding = DoctorFinding(level=WARNING, topic=DEPLOYS, text=text, next="fix the cause, then deploy again")
        yield _alert_from_finding(finding, service.spec.name, stack_name_of(service))


def _describe_deploy(view: StoreView, service: Service) -> str:
    """Return " from commit … by …" for the current revision of the service's stack, or "" if it has no commit."""
    for stack in view.find(Stack, "name", stack_name_of(service)):
        revision = stack.current_revision
        if source := revision.source:
            commit = format_commit(source.commit, source.subject, uncommitted=source.uncommitted)
            return f" from commit {commit} by {revision.author}"
    return ""


def stack_alerts(stack: Stack) -> Iterator[Alert]:
    """Report why a followed repository is not deployed. Each commit is its own subject, so each is reported once."""
    name = stack.spec.name
    failures = {}
    if stack.sync_error:
        failures[f"{_STACK_SUBJECT}{name}"] = f"cannot poll its repository: {stack.sync_error}"
    if build := find_failing_build(stack):
        subject = f"{_STACK_SUBJECT}{name} at {format_commit(build.source.commit)}"
        commit = format_commit(build.source.commit, build.source.subject)
        failures[subject] = f"cannot deploy commit {commit}: {build.error}"
    for subject, text in failures.items():
        finding = DoctorFinding(
            level=WARNING, topic=DEPLOYS, text=f"stack {name} {text}", next=describe_sync_remedy(name)
        )
        yield _alert_from_finding(finding, subject, name)


def _describe_sync_resolution(view: StoreView, name: str) -> str:
    stack = next(iter(view.find(Stack, "name", name)), None)
    if stack is None or stack.follow is None:
        return f"stack {name} no longer follows a repository"
    if stack.latest_build and stack.latest_build.status != DEPLOYED:
        return ""
    return f"stack {name} has deployed commit {format_commit(stack.commit)}"


def expiry_alerts(expiring: Iterable[ExpiryFinding]) -> list[Alert]:
    return [replace(_alert_from_finding(finding, ""), subject=subject) for subject, finding in expiring]


def node_alerts(node: Node, findings: Iterable[DoctorFinding]) -> list[Alert]:
    subject = node_name(node)
    return [
        _alert_from_finding(finding, subject)
        for finding in sort_findings(findings)
        if finding.topic in NODE_TOPICS and _is_alertable(finding)
    ]


def alert_resolution_message(view: StoreView, alert: Alert, reporting: Collection[str]) -> str:
    """Describe how an inactive alert was resolved, or return "" if that is not confirmed yet.

    `reporting` holds the names of the nodes that have reported their findings.
    """
    if alert.topic == DEPLOYS and alert.subject.startswith(_STACK_SUBJECT):
        return _describe_sync_resolution(view, alert.stack)
    if alert.topic in SERVICE_TOPICS:
        service = next(iter(view.find(Service, "name", alert.subject)), None)
        if service is None:
            return f"service {alert.subject} was removed"
        if alert.topic == DEPLOYS:
            progress = current_progress(view, service)
            is_deployed = progress is None or progress.state in REACHED_STATES
            return f"service {alert.subject} runs its deployed version" if is_deployed else ""
        if alert.topic == UPDATES:
            return (
                ""
                if awaits_approval(service)
                else f"the update of service {alert.subject} is no longer awaiting approval"
            )
        healthy = assess_health(view, service).state == HEALTHY and not last_run_error(service)
        return f"service {alert.subject} is healthy again" if healthy else ""
    if alert.topic in VOLUME_TOPICS:
        exists = find_volume_placement(view, alert.subject) is not None
        return (
            f"volume {alert.subject}: {_RESOLUTION_MESSAGES[alert.topic]}"
            if exists
            else f"volume {alert.subject} was removed"
        )
    if alert.topic == CERTIFICATES and " " in alert.subject:  # see ExpiryFinding
        return f"{alert.subject} was replaced or is no longer in use"
    if not alert.subject:
        return _RESOLUTION_MESSAGES[alert.topic]
    node = next(iter(view.find(Node, "hostname", alert.subject)), None)
    if node is None:
        return f"node {alert.subject} was removed"
    confirmed = node.status.state == "ready" if alert.topic in (NODES, WEB) else alert.subject in reporting
    return f"node {alert.subject}: {_RESOLUTION_MESSAGES[alert.topic]}" if confirmed else ""


def _alerts_from_findings(findings: Iterable[DoctorFinding]) -> Iterator[Alert]:
    return (_alert_from_finding(finding, finding.node) for finding in findings if _is_alertable(finding))


def _is_alertable(finding: DoctorFinding) -> bool:
    return finding.level in (ERROR, WARNING)


def _alert_from_finding(finding: DoctorFinding, subject: str, stack: str = "") -> Alert:
    is_about_node = subject and finding.topic not in (*SERVICE_TOPICS, *VOLUME_TOPICS)
    text = f"node {subject}: {finding.text}" if is_about_node else finding.text
    return Alert(
        topic=finding.topic,
        subject=subject,
        stack=stack,
        level=finding.level,
        text=text[:_MAX_TEXT_LENGTH],
        next=finding.next,
    )
