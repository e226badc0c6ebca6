"""Decides whether a volume without data will include the images' VOLUMEs below its mounts (common/specs/inner_volumes.py)."""

from __future__ import annotations

from collections.abc import Iterable

from common.errors import Conflict
from common.model import Node, Service, VolumePlacementSpec
from common.model.shared import Mount
from common.project_paths import stack_of_project_volume
from common.specs.inner_volumes import find_outer_mount
from common.volume_inheritance import can_inherit
from manager.state.cluster_version import check_cluster_version
from manager.store.base import StoreView


def should_include_inner_volumes(
    view: StoreView, spec: VolumePlacementSpec, users: Iterable[tuple[Service, Mount]]
) -> bool:
    if not spec.copies and spec.backup is None:
        return False
    if stack_of_project_volume(spec.name):
        return (
            False  # the image's files would count as the application's data, and prevent the delivery of the project's
        )
    if any(_has_inner_volume(view, service, mount) for service, mount in users):
        return False

    try:
        check_cluster_version(view, "0.9.0", "including inner volumes")
    except Conflict:
        return False  # after a failover, an older node would hide the data below an empty anonymous volume
    return True


def _has_inner_volume(view: StoreView, service: Service, mount: Mount) -> bool:
    """Return whether the service already has an undeclared volume below the mount. An empty one may get its data at the stop."""
    container = service.spec.task_template.container_spec
    mounts = container.mounts if container else []
    return any(
        can_inherit(service, volume.service_id, volume.spec_version) and find_outer_mount(mounts, volume.path) == mount
        for node in view.all(Node)  # a renamed service is not in the index of anonymous volumes under its new name
        for volume in node.description.anonymous_volumes or ()
    )
