"""Decides which volumes a rollback keeps mounted: those that paths inside a mount of `.` got after the restored version."""

from __future__ import annotations

import posixpath
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from common.model import ServiceSpec
from common.model.shared import Mount
from common.project_paths import (
    CONTENT_NAME,
    CONTENT_POLICY_LABEL,
    DATA,
    DATA_PATH,
    PATH_KIND_LABEL,
    SEED,
    path_below,
    path_of_volume,
    root_volume_around,
    stack_of_project_volume,
)
from common.specs.project_mounts import project_volume_mounts
from manager.state.volumes import find_volume_placement
from manager.store.base import StoreView


def holds_only_data(labels: Mapping[str, str]) -> bool:
    """Return whether a mount's volume receives no project files, which a rollback would have to restore."""
    return labels.get(PATH_KIND_LABEL) == DATA_PATH and labels.get(CONTENT_POLICY_LABEL, DATA) in (DATA, SEED)


def find_nested_target(target: str, subpath: str, path: str) -> str:
    """Return where a mount of the volume of `.` shows a project path inside it, or ""."""
    relative = path_below(path_below(CONTENT_NAME, subpath) or ".", path)
    return posixpath.normpath(posixpath.join(target, relative)) if relative else ""


def with_later_volumes(view: StoreView, target: ServiceSpec, current: ServiceSpec) -> ServiceSpec:
    """Return `target` with the data volumes that only `current` mounts, where its mounts of `.` show their paths."""
    container = target.task_template.container_spec
    if container is None:
        return target

    known = project_volume_mounts(target.task_template)
    mounts = list(container.mounts)
    for volume, inner in project_volume_mounts(current.task_template).items():
        if volume in known or not _can_join_root_volume(view, volume):
            continue
        taken = {posixpath.normpath(mount.target) for mount in mounts}
        mounts += [mount for mount in _nest_mounts(container.mounts, inner) if mount.target not in taken]

    template = replace(target.task_template, container_spec=replace(container, mounts=mounts))
    return replace(target, task_template=template)


def _can_join_root_volume(view: StoreView, volume: str) -> bool:
    """Return whether one node has both volumes, so that a task can start, and their names still match their paths."""
    inner = find_volume_placement(view, volume)
    root = find_volume_placement(view, root_volume_around(volume))
    if inner is None or root is None or inner.pending_removal or inner.path_history or root.path_history:
        return False
    return bool(inner.primary) and inner.primary == root.primary


def _nest_mounts(mounts: list[Mount], inner: Mount) -> Iterator[Mount]:
    if inner.volume_options is None or not holds_only_data(inner.volume_options.labels):
        return
    path = str(path_of_volume(stack_of_project_volume(inner.source), inner.source))
    options = replace(inner.volume_options, subpath=CONTENT_NAME)
    for outer in mounts:
        if outer.source != root_volume_around(inner.source) or outer.volume_options is None:
            continue
        if target := find_nested_target(outer.target, outer.volume_options.subpath, path):
            yield replace(inner, target=target, read_only=outer.read_only, volume_options=options)
