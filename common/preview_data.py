"""Identifies a preview's data on nodes, and the request that deletes it.

The data can outlast the preview's record, for example on a node that is down, while a new preview takes the same name. Containers,
volumes and logs therefore carry the record's ID.
"""

from __future__ import annotations

from collections.abc import Mapping

from common.compose.names import STACK_LABEL
from common.model import Preview, PreviewGroup, Volume, VolumeSpec
from common.text.image_reference import ImageReference

PREVIEW_ID_LABEL = "shoal.preview-id"


def preview_labels(preview_id: str) -> dict[str, str]:
    return {PREVIEW_ID_LABEL: preview_id} if preview_id else {}


def read_preview_id(labels: Mapping[str, str] | None) -> str:
    return (labels or {}).get(PREVIEW_ID_LABEL, "")


def removal_request_id(preview_id: str) -> str:
    return f"preview-{preview_id}"


def build_removal_request(preview: Preview) -> Volume:
    """Return the request that all nodes delete the preview's data. No volume can have its name."""
    labels = {STACK_LABEL: preview.spec.name, PREVIEW_ID_LABEL: preview.id}
    spec = VolumeSpec(name=f"{preview.spec.name}/{preview.id}", labels=labels)
    return Volume(id=removal_request_id(preview.id), spec=spec)


def build_cache_removal_request(group: PreviewGroup) -> Volume:
    """Return the request that all nodes delete the group's build cache, the only data with its ID. It names no stack."""
    labels = {STACK_LABEL: "", PREVIEW_ID_LABEL: group.id}
    spec = VolumeSpec(name=f"{group.spec.name}/{group.id}", labels=labels)
    return Volume(id=removal_request_id(group.id), spec=spec)


def has_stack_prefix(name: str, stack: str) -> bool:
    """Return whether a service or volume is named STACK_NAME."""
    return name.lower().startswith(f"{stack.lower()}_")


def repository_of(reference: ImageReference) -> str:
    """Return the repository without its registry, and without the namespace that a bare name implies."""
    return reference.path.removeprefix("library/")
