"""Separates previews from production, because a broken pull request is no problem of the cluster."""

from __future__ import annotations

from collections.abc import Iterable

from common.model import Network, Node, PreviewGroup, RegistryBlob, RegistryContent, Service, Stack, VolumePlacement
from manager.findings.finding import Finding, Kind
from manager.state.lookup import stack_name_of
from manager.state.previews.previews import find_group_of_stack, find_reserving_preview
from manager.store.base import StoreView

PREVIEW_ALERT_PREFIX = "preview "


def find_subject_preview(view: StoreView, subject: Service | Stack | VolumePlacement | Network | Node) -> str:
    """Return the name of the preview that the object belongs to, or ""."""
    if isinstance(subject, Node) or not view.count(PreviewGroup):
        return ""
    if isinstance(subject, VolumePlacement | Network):
        return find_reserving_preview(view, subject.spec.name)

    stack = stack_name_of(subject) if isinstance(subject, Service) else subject.spec.name
    return stack if find_group_of_stack(view, stack) else ""


def without_previews(view: StoreView, services: Iterable[Service]) -> list[Service]:
    return [service for service in services if not find_subject_preview(view, service)]


def is_preview_content(view: StoreView, content: RegistryContent) -> bool:
    """Return whether only the repositories of previews contain the blob."""
    if not view.count(PreviewGroup):
        return False
    blobs = view.find(RegistryBlob, "content", content.id)
    return bool(blobs) and all(find_reserving_preview(view, blob.repository) for blob in blobs)


def assign_to_preview(finding: Finding, preview: str) -> Finding:
    """Return the finding with an alert that no other stack shares, so that it cannot hide or prolong one of production."""
    alert_subject = finding.alert_subject
    if finding.kind is Kind.CERTIFICATE:
        alert_subject = PREVIEW_ALERT_PREFIX + preview
    elif finding.kind is Kind.CERTIFICATE_SECRET:
        alert_subject = f"{alert_subject} of preview {preview}"
    return finding._replace(stack=preview, alert_subject=alert_subject)
