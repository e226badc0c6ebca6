"""Separates the alerts of a stack that does not affect the cluster's status from those of production."""

from __future__ import annotations

from manager.findings.finding import Finding, Kind

SEPARATE_ALERT_PREFIX = "preview "


def with_separate_alert(finding: Finding, stack: str) -> Finding:
    """Return the finding with an alert that no other stack shares, so that it cannot hide or prolong one of production."""
    alert_subject = finding.alert_subject
    if finding.kind is Kind.CERTIFICATE:
        alert_subject = SEPARATE_ALERT_PREFIX + stack
    elif finding.kind is Kind.CERTIFICATE_SECRET:
        alert_subject = f"{alert_subject} of {SEPARATE_ALERT_PREFIX}{stack}"
    elif finding.kind is Kind.LOG_SERVER:
        alert_subject = f"{finding.subject} of {SEPARATE_ALERT_PREFIX}{stack}"
    return finding._replace(stack=stack, alert_subject=alert_subject)
