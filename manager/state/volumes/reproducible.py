"""Decides whether a project volume can be recreated from the project's files after the loss of its node.

That requires all of these. If anything is unknown, the volume counts as the application's data.

1. Each mount of the volume names an image with its files. If no service mounts it, the next deploy brings those.
2. It has no backup schedule, which declares that it holds data.
3. Its primary, or without a placement every node that has it, last reported that it holds only the files of its image.
4. That report does not predate a restore of the cluster's state.

The application may have written to it after the report. Callers must therefore tell the user that they recreate a volume,
unless its node stays in the cluster, and sets the old one aside.
"""

from __future__ import annotations

from common.model import Node, Service
from common.model.volume_copy import VOLUME, select_primary_copy
from common.specs.project_mounts import project_volume_images
from manager.state.volumes.volume_lineage import (
    ReportedCopy,
    copies_on_node,
    describe_placement_conflict,
    find_reported_copies,
)
from manager.state.volumes.volumes import find_volume_placement
from manager.store.base import StoreView


def has_only_project_files(view: StoreView, name: str) -> bool:
    reports = _find_current_copies(view, name)
    if not reports or any(node.description.from_backup or not copy.matches_image for node, copy in reports):
        return False

    return all(project_volume_images(each.spec.task_template).get(name) for each in _find_users(view, name))


def is_reproducible(view: StoreView, name: str) -> bool:
    """Return whether the services that are deployed now can recreate the volume."""
    return has_only_project_files(view, name) and bool(_find_users(view, name))


def _find_users(view: StoreView, name: str) -> list[Service]:
    return [service for service in view.find(Service, "volume", name) if not service.pending_delete]


def is_currently_reproducible(view: StoreView, name: str) -> bool:
    """Return whether the volume is reproducible, according to nodes that are still reporting."""
    reports = _find_current_copies(view, name)
    return is_reproducible(view, name) and all(node.status.is_reachable for node, _ in reports)


def _find_current_copies(view: StoreView, name: str) -> list[ReportedCopy]:
    """Return the copies that tasks use, or [] if the placement rules out a recreation."""
    placement = find_volume_placement(view, name)
    if placement is None:
        return [reported for reported in find_reported_copies(view, name) if reported.copy.kind == VOLUME]
    if placement.spec.backup or describe_placement_conflict(view, placement):
        return []

    primary = view.get(Node, placement.primary)
    copy = select_primary_copy(placement, copies_on_node(primary, name))
    return [ReportedCopy(primary, copy)] if primary and copy else []
