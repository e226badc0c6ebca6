"""Decides how the cluster treats a stack and its objects: as production, or as a preview, whose failures concern only its group.

Status, metrics, notifications, certificates and schedules read the policy, and never recognize previews themselves. Admission records
a stack's group once, in its Preview. Without that record, as during the first deploy, the stack's name decides.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple, TypeVar

from common.compose.names import STACK_LABEL
from common.model import (
    Network,
    Node,
    Preview,
    PreviewGroup,
    RegistryBlob,
    RegistryContent,
    Service,
    Stack,
    VolumePlacement,
    WebCertificate,
)
from manager.state.previews.previews import find_group_of_stack, find_preview, find_reserving_preview
from manager.state.volumes.slot_volumes import find_volume_heir
from manager.store.base import StoreView

Governed = Service | Stack | Network | VolumePlacement | RegistryBlob | WebCertificate | Node
G = TypeVar("G", bound=Governed)


class StackPolicy(NamedTuple):
    affects_cluster_status: bool = True  # and `doctor`, and whether a node can stop
    has_metrics: bool = True
    notifies_by_default: bool = True  # otherwise, a receiver must name the stack or its group
    runs_schedules: bool = True
    protects_volumes: bool = True  # with replicas and backups
    checks_images: bool = True  # against their registries
    group: str = ""  # whose budget its certificates count against
    member: str = ""  # the stack's name, if it has a group. A certificate belongs to the whole group.


PRODUCTION_POLICY = StackPolicy()
_PREVIEW_POLICY = StackPolicy(
    affects_cluster_status=False,
    has_metrics=False,
    notifies_by_default=False,
    runs_schedules=False,
    protects_volumes=False,
    checks_images=False,
)


def stack_policy(view: StoreView, stack: str) -> StackPolicy:
    if record := find_preview(view, stack):
        return _PREVIEW_POLICY._replace(group=record.spec.group, member=stack)
    if group := find_group_of_stack(view, stack):
        return _PREVIEW_POLICY._replace(group=group.spec.name, member=stack)
    return PRODUCTION_POLICY


def owner_policy(view: StoreView, object: Governed) -> StackPolicy:
    """Return the policy of the stack that owns the object, or production's if none does."""
    if isinstance(object, WebCertificate):  # it outlasts its stack and its group
        return _PREVIEW_POLICY._replace(group=object.preview_group) if object.preview_group else PRODUCTION_POLICY
    if isinstance(object, Node) or not view.count(PreviewGroup):
        return PRODUCTION_POLICY
    return stack_policy(view, _find_owner(view, object))


def _find_owner(view: StoreView, object: Service | Stack | Network | VolumePlacement | RegistryBlob) -> str:
    """A repository records no stack. Like a volume without a record, it belongs to the preview that reserves its name."""
    if isinstance(object, Stack):
        return object.spec.name
    if isinstance(object, RegistryBlob):
        return find_reserving_preview(view, object.repository)
    if isinstance(object, VolumePlacement):
        return _find_recorded_owner(view, object) or find_reserving_preview(view, object.spec.name)
    return object.spec.labels.get(STACK_LABEL, "")


def _find_recorded_owner(view: StoreView, volume: VolumePlacement) -> str:
    """Return the stack of an anonymous volume's service, or the preview that the volume's node reports for it, or ""."""
    if volume.owner and (service := find_volume_heir(view, volume.owner.service_id)):
        return service.spec.labels.get(STACK_LABEL, "")

    node = view.get(Node, volume.primary)
    reported = node.description.preview_volumes if node else {}
    for preview_id, names in reported.items():
        if volume.spec.name in names and (preview := view.get(Preview, preview_id)):
            return preview.spec.name
    return ""


def has_stack_groups(view: StoreView) -> bool:
    """Return whether the view shows a group or one of its members. Otherwise, its stacks all have production's policy."""
    return any(view.all(PreviewGroup)) or any(view.all(Preview))


def select_for_cluster_status(view: StoreView, objects: Iterable[G]) -> list[G]:
    return [each for each in objects if owner_policy(view, each).affects_cluster_status]


def select_for_metrics(view: StoreView, objects: Iterable[G]) -> list[G]:
    return [each for each in objects if owner_policy(view, each).has_metrics]


def content_affects_cluster_status(view: StoreView, content: RegistryContent) -> bool:
    """Several stacks' repositories can contain one blob, and any of them can make it count."""
    blobs = view.find(RegistryBlob, "content", content.id)
    return not blobs or any(owner_policy(view, blob).affects_cluster_status for blob in blobs)
