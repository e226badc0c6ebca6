"""Presents findings as alerts, and describes how they were resolved. All functions are pure."""

from __future__ import annotations

from collections.abc import Iterable

from common.container_output import omit_container_output
from common.masking import mask_credentials
from common.model import Alert, Node, Service, Stack
from common.model.stack import REACHED_STATES, SUCCEEDED
from common.text.commits import format_commit
from manager.findings.finder import order_findings
from manager.findings.finding import (
    ACCOUNTS,
    BACKUPS,
    CERTIFICATES,
    DEPLOYS,
    DISK,
    LOSSES,
    NODES,
    QUORUM,
    REPLICATION,
    SERVICES,
    UPDATES,
    WEB,
    Category,
    Finding,
    Kind,
)
from manager.findings.separate_alerts import SEPARATE_ALERT_PREFIX
from manager.findings.stacks import STACK_ALERT_PREFIX
from manager.stacks.history.deploy_history import deploy_of_build
from manager.state.progress_lookup import current_progress
from manager.state.services.health import HEALTHY, assess_health
from manager.state.stacks.secondary_jobs import is_failed_secondary_job
from manager.state.tasks.canary import awaits_approval
from manager.state.tasks.runs import last_run_error
from manager.state.volumes.volumes import find_volume_placement
from manager.store.base import StoreView

SERVICE_TOPICS = (SERVICES, UPDATES, DEPLOYS)
VOLUME_TOPICS = (LOSSES, REPLICATION)
_LABEL_SUFFIXES = tuple(f" ({kind.value.alert_label})" for kind in Kind if kind.value.alert_label)
_MAX_TEXT_LENGTH = 500  # characters
_RESOLUTION_MESSAGES = {
    NODES: "back online",
    QUORUM: "all managers are reachable",
    CERTIFICATES: "certificate problems are resolved",
    DISK: "disk space has recovered",
    WEB: "web routes are healthy again",
    BACKUPS: "backups are succeeding again",
    ACCOUNTS: "the cluster's registry credentials are working again",
    LOSSES: "the data loss was acknowledged or reverted",
    REPLICATION: "the replicas are up to date again",
}


def build_alerts(findings: Iterable[Finding]) -> dict[str, Alert]:
    """Return the alerts by key. If findings share a key, the most severe one is used."""
    alerts: dict[str, Alert] = {}
    for finding in order_findings(findings):
        if finding.kind.value.category in (Category.FAULT, Category.PROBE, Category.NOTICE):
            alert = _build_alert(finding)
            alerts.setdefault(alert.key, alert)
    return alerts


def _build_alert(finding: Finding) -> Alert:
    kind = finding.kind.value
    text = f"node {finding.node}: {finding.text}" if finding.node else finding.text
    return Alert(
        topic=kind.alert_topic,
        subject=finding.labeled_alert_subject,
        stack=finding.stack,
        level=finding.level,
        text=_remove_credentials(text)[:_MAX_TEXT_LENGTH],
        next=finding.remedy,
    )


def _remove_credentials(text: str) -> str:
    return mask_credentials(omit_container_output(text))


def _describe_sync_resolution(view: StoreView, alert: Alert) -> str:
    name = alert.stack
    stack = next(iter(view.find(Stack, "name", name)), None)
    if stack is None or stack.follow is None:
        return f"stack {name} no longer follows a repository"
    if alert.subject == STACK_ALERT_PREFIX + name:
        return f"stack {name} can poll its repository again"
    if stack.latest_build and deploy_of_build(stack, stack.latest_build).status != SUCCEEDED:
        return ""
    return f"stack {name} has deployed commit {format_commit(stack.commit)}"


def alert_resolution_message(view: StoreView, alert: Alert) -> str:
    """Describe how an inactive alert was resolved, or return "" if that is not confirmed yet."""
    if alert.subject.endswith(_LABEL_SUFFIXES):
        return f"resolved: {_remove_credentials(alert.text)}"  # an earlier release may have stored it
    if alert.topic == DEPLOYS and alert.subject.startswith(STACK_ALERT_PREFIX):
        return _describe_sync_resolution(view, alert)
    if alert.topic in SERVICE_TOPICS:
        return _describe_service_resolution(view, alert)
    if alert.topic in VOLUME_TOPICS:
        exists = find_volume_placement(view, alert.subject) is not None
        return (
            f"volume {alert.subject}: {_RESOLUTION_MESSAGES[alert.topic]}"
            if exists
            else f"volume {alert.subject} was removed"
        )
    if alert.topic == CERTIFICATES and " " in alert.subject:  # see manager/findings/expiry.py
        return f"{alert.subject} was replaced or is no longer in use"
    if alert.subject.startswith(SEPARATE_ALERT_PREFIX):
        return f"{alert.subject}: {_RESOLUTION_MESSAGES[CERTIFICATES]}"
    if not alert.subject:
        return _RESOLUTION_MESSAGES[alert.topic]
    node = next(iter(view.find(Node, "hostname", alert.subject)), None)
    if node is None:
        return f"node {alert.subject} was removed"
    has_reported = node.description.failed_checks is not None
    confirmed = node.status.state == "ready" if alert.topic in (NODES, WEB) else has_reported
    return f"node {alert.subject}: {_RESOLUTION_MESSAGES[alert.topic]}" if confirmed else ""


def _describe_service_resolution(view: StoreView, alert: Alert) -> str:
    name = alert.subject
    service = next(iter(view.find(Service, "name", name)), None)
    if service is None:
        return f"service {name} was removed"
    if alert.topic == DEPLOYS:
        progress = current_progress(view, service)
        is_deployed = progress is None or progress.state in REACHED_STATES
        return f"service {name} runs its deployed version" if is_deployed else ""
    if alert.topic == UPDATES:
        return "" if awaits_approval(service) else f"the update of service {name} is no longer awaiting approval"
    if is_failed_secondary_job(view, service):
        return f"the failed job {name} is not part of the stack's main project"
    is_healthy = assess_health(view, service).state == HEALTHY and not last_run_error(service)
    return f"service {name} is healthy again" if is_healthy else ""
