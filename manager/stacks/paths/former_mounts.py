"""Remembers where project volumes were mounted, so that a path that is renamed after `shoal down` is still detected."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from common.compose.names import Sections
from common.model import VolumePlacement
from common.project_paths import path_of_volume
from common.projectfiles.deployed import DataMount, data_mounts
from manager.store.base import Change, PutObject, StoreView


def record_former_mounts(view: StoreView, stack: str, project: Sections) -> Iterator[Change]:
    """Yield the changes that store the mounts of `project`, the last revision of a stack that is being removed."""
    mounts = [*data_mounts(project), *find_former_mounts(view, stack, project)]
    for placement in view.find(VolumePlacement, "project", stack):
        root = path_of_volume(stack, placement.spec.name)
        recorded = sorted((mount.service, mount.target, mount.subpath) for mount in mounts if mount.root == root)
        if recorded != placement.former_mounts:
            yield PutObject(replace(placement, former_mounts=recorded))


def find_former_mounts(view: StoreView, stack: str, project: Sections) -> Iterator[DataMount]:
    """Yield the recorded mounts of the services that `project`, the current revision, does not have."""
    for placement in view.find(VolumePlacement, "project", stack):
        root = path_of_volume(stack, placement.spec.name)
        for service, target, subpath in placement.former_mounts:
            if root and service not in project.get("services", {}):
                yield DataMount(service, target, root, subpath)
