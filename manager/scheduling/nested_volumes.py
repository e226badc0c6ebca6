"""Keeps a project one directory tree: a mount of the volume of `.` includes the volume of every path inside it.

Clients add those mounts (common/projectfiles/layout.py), so only a definition that is older than a volume lacks one, as in a rollback.
Such a definition has the path's project files in its image of `.`, from which the node then delivers them.
"""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterable, Iterator

from msgspec.structs import replace

from common.model import Node, Service, ServiceSpec, Task, TaskState, VolumePlacement
from common.model.shared import Mount, VolumeOptions
from common.project_paths import (
    AUTOMATIC,
    CONTENT_NAME,
    CONTENT_POLICY_LABEL,
    DATA_PATH,
    DELIVERY_LABELS,
    FILES,
    FILES_IMAGE_LABEL,
    FILES_SUBPATH_LABEL,
    PATH_KIND_LABEL,
    is_root_volume,
    path_below,
    path_of_volume,
    stack_of_project_volume,
)
from common.projectfiles.path_history import original_path
from common.specs.project_mounts import project_volume_mounts
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.state.volumes.volumes import find_volume_placement, task_mounts_volume
from manager.store.base import StoreView


def with_nested_volumes(
    view: StoreView, spec: ServiceSpec, excluded: Collection[str] = (), stack_specs: Collection[ServiceSpec] = ()
) -> ServiceSpec:
    """Return the spec with the volumes that its mounts of `.` lack, except for the `excluded` ones.

    `stack_specs` has the stack's next services, if they replace all deployed ones.
    """
    container = spec.task_template.container_spec
    if container is None:
        return spec

    known = project_volume_mounts(spec.task_template)
    targets = {posixpath.normpath(mount.target) for mount in container.mounts}
    added = []
    for outer in container.mounts:
        if outer.source not in known or not is_root_volume(outer.source):
            continue
        for mount in _list_nested_mounts(view, spec.name, outer, {*known, *excluded}):
            if mount.target not in targets and _can_join(view, spec, (outer.source, mount.source), stack_specs):
                targets.add(mount.target)
                added.append(mount)
    if not added:
        return spec

    container = replace(container, mounts=[*container.mounts, *added])
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def _list_nested_mounts(view: StoreView, service: str, outer: Mount, excluded: Collection[str]) -> Iterator[Mount]:
    options = outer.volume_options
    root = find_volume_placement(view, outer.source)
    if options is None or (root and _current_path(root) != "."):
        return

    mounted_path = path_below(CONTENT_NAME, options.subpath) or "."
    for placement in sorted(view.find(VolumePlacement, "project", stack_of_project_volume(outer.source)), key=_order):
        name = placement.spec.name
        relative = path_below(mounted_path, _current_path(placement))
        if not relative or name in excluded or not _may_have_data(view, placement, service):
            continue
        labels = _choose_labels(view, service, options, placement)
        yield replace(
            outer,
            source=name,
            target=posixpath.normpath(posixpath.join(outer.target, relative)),
            volume_options=replace(options, subpath=CONTENT_NAME, labels=labels),
        )


def _may_have_data(view: StoreView, placement: VolumePlacement, service: str) -> bool:
    """An update whose tasks never started, as after a failed pull, leaves only a placement. That must not restart the stable tasks."""
    name = placement.spec.name
    if placement.pending_removal:
        return False
    if placement.lineage or placement.states or view.size(Node, "volume", name):
        return True
    if any(user.spec.name != service for user in view.find(Service, "volume", name)):
        return True
    return has_started_with_volume(view, view.find(Task, "node", placement.primary), name)


def has_started_with_volume(view: StoreView, tasks: Iterable[Task], volume: str) -> bool:
    return any(task_mounts_volume(view, task, volume) for task in tasks if _has_started(task))


def _has_started(task: Task) -> bool:
    return task.status.up_since is not None or task.status.state in (
        TaskState.STARTING,
        TaskState.RUNNING,
        TaskState.FAILED,
    )


def _can_join(
    view: StoreView, spec: ServiceSpec, volumes: Collection[str], stack_specs: Collection[ServiceSpec]
) -> bool:
    """Return whether constraints let one volume move to the other. Otherwise, no task with both could ever start."""
    primaries = {placement.primary for name in volumes if (placement := find_volume_placement(view, name))}
    if len(primaries) == 1:
        return True

    others = stack_specs or [user.spec for name in volumes for user in view.find(Service, "volume", name)]
    templates = [spec.task_template, *(other.task_template for other in others if other.name != spec.name)]
    users = [each for each in templates if not project_volume_mounts(each).keys().isdisjoint(volumes)]
    nodes = filter(None, (view.get(Node, primary) for primary in primaries))
    return any(all(node_satisfies_placement(node, user) for user in users) for node in nodes)


def _order(placement: VolumePlacement) -> tuple[str, str]:
    return _current_path(placement), placement.spec.name


def _current_path(placement: VolumePlacement) -> str:
    if placement.path_history:
        return placement.path_history[-1]
    name = placement.spec.name
    return original_path(str(path_of_volume(stack_of_project_volume(name), name)))


def _choose_labels(view: StoreView, service: str, outer: VolumeOptions, placement: VolumePlacement) -> dict[str, str]:
    """Keep the volume's settings. One that no service mounts gets those of `.`."""
    deployed = _find_deployed_labels(view, service, placement.spec.name)
    settings = deployed or outer.labels
    can_deliver = view.get(Node, placement.primary) is not None
    if not (can_deliver and _receives_files(outer.labels) and _receives_files(settings)):
        return deployed or {name: value for name, value in settings.items() if name not in DELIVERY_LABELS}

    return settings | {
        FILES_IMAGE_LABEL: outer.labels[FILES_IMAGE_LABEL],
        FILES_SUBPATH_LABEL: _current_path(placement),
        CONTENT_POLICY_LABEL: AUTOMATIC,
    }


def _find_deployed_labels(view: StoreView, preferred_service: str, volume: str) -> dict[str, str]:
    users = view.find(Service, "volume", volume)
    for user in sorted(users, key=lambda user: (user.spec.name != preferred_service, user.spec.name)):
        mount = project_volume_mounts(user.spec.task_template).get(volume)
        if mount and mount.volume_options:
            return mount.volume_options.labels
    return {}


def _receives_files(labels: dict[str, str]) -> bool:
    has_files = FILES_IMAGE_LABEL in labels and labels.get(CONTENT_POLICY_LABEL) in (AUTOMATIC, FILES)
    return has_files and labels.get(PATH_KIND_LABEL) == DATA_PATH
