"""Reports how a stack's project paths are deployed (common/projectfiles), and protects their volumes from clients that ignore them."""

from __future__ import annotations

import copy

from common.compose.errors import ComposeError
from common.compose.names import Sections
from common.compose.service_names import cluster_service_name
from common.model import Node, RegistryTag, Service, SlotPin, Stack, VolumePlacement
from common.project_paths import (
    DATA_PATH,
    DELIVERY_LABELS,
    FILES_SUBPATH_LABEL,
    PATH_KIND_LABEL,
    display_path,
    files_repository,
    path_of_volume,
)
from common.projectfiles.deployed import (
    MOVED_TO_KEY,
    PATH_KEY,
    DeployedPaths,
    Mount,
    find_mounted_image,
    host_source,
    is_path_mount,
    service_mounts,
)
from manager.registry.lost_content import find_claimed_manifest
from manager.scheduling.nested_volumes import with_nested_volumes
from manager.stacks.paths.former_files import find_former_files
from manager.stacks.paths.former_mounts import find_former_mounts
from manager.stacks.paths.path_histories import find_path_histories
from manager.stacks.plans.plan import DeployRejected
from manager.stacks.plans.translate import PreparedDeployment
from manager.stacks.revisions import find_stack
from manager.state.progress_lookup import find_running_revision
from manager.state.references import is_tag_needed
from manager.state.stacks.path_files import find_current_mount
from manager.store.base import StoreView
from manager.store.resource_keys import UNPINNED_TAG_PREFIX


def describe_deployed_paths(view: StoreView, name: str) -> DeployedPaths:
    project = _mounts_and_volumes(_current_project(view, name))
    if stack := find_stack(view, name):
        project = _with_running_files(view, stack, project)
    kinds = {path: content.kind for path, content in DeployedPaths(project).contents().items() if content.kind}
    volumes = {path for path, kind in kinds.items() if kind == DATA_PATH} | _placed_paths(view, name)
    unplaced = {*kinds, *_reported_paths(view, name)} - volumes if volumes else set()
    tags = view.find(RegistryTag, "repository", files_repository(name))
    source = stack.current_revision.source if stack and stack.revisions else None
    return DeployedPaths(
        project=project,
        volumes=volumes,
        unplaced=unplaced,
        former_mounts=[*find_former_mounts(view, name, project)],
        former_contents=find_former_files(view, name),
        histories=find_path_histories(view, name),
        tags=[tag.tag for tag in tags if _is_retained(view, tag)],
        host_paths={path for pin in view.find(SlotPin, "stack", name) for path in pin.host_paths},
        commit=source.commit if source else "",
        clean_directory=_find_clean_directory(stack) if stack and source else None,
    )


def _find_clean_directory(stack: Stack) -> str | None:
    """Consider all revisions, because partial and failed deploys leave the files of earlier ones in place."""
    if any(revision.source is None or revision.source.uncommitted for revision in stack.revisions):
        return None
    directory = stack.origin.directory if stack.origin else ""
    return directory if directory in stack.directories.values() else ""  # following claims no directory


def check_project_volumes_kept(view: StoreView, name: str, project: Sections, selected: list[str]) -> None:
    """Raise DeployRejected if a project path that has a volume would become an empty directory on a node.

    Clients of earlier releases and `stack deploy` send such a path as an absolute one.
    """
    volumes = _placed_paths(view, name)
    mounts = service_mounts(_current_project(view, name)) if volumes else ()
    deployed = {
        (service, mount.get("target")): mount.get(MOVED_TO_KEY, mount[PATH_KEY])
        for service, mount in mounts
        if mount.get(PATH_KEY) in volumes
    }
    for service, mount in service_mounts(project) if deployed else ():
        path = deployed.get((service, mount.get("target")))
        is_selected = not selected or service in selected
        if is_selected and path and f"/{path}/" in f"{host_source(project, mount)}/":
            message = (
                f"the data of {display_path(path)} is in a volume, but this deploy would mount {host_source(project, mount)} "
                "on a node instead: deploy with `shoal up`, after upgrading the client. To use that directory on purpose, run "
                f"`shoal down -p {name}` first"
            )
            raise DeployRejected([ComposeError(f"services.{service}.volumes", message)])


def nest_project_volumes(view: StoreView, prepared: PreparedDeployment, *, is_rollback: bool) -> PreparedDeployment:
    """Complete the mounts of `.`. The store does not have the paths yet to which this deploy moves volumes."""
    mounts = (mount for _, mount in service_mounts(prepared.deployment.project) if is_path_mount(mount))
    moved = {f"{prepared.name}_{mount['source']}" for mount in mounts if MOVED_TO_KEY in mount}
    stack_specs = prepared.services.values() if is_rollback else ()
    services = {key: with_nested_volumes(view, spec, moved, stack_specs) for key, spec in prepared.services.items()}
    return prepared._replace(services=services)


def _with_running_files(view: StoreView, stack: Stack, project: Sections) -> Sections:
    """Return the mounts with the files that are in effect, which differ after an automatic rollback or a partial deploy."""
    project = copy.deepcopy(project)
    for key, mount in service_mounts(project):
        if not is_path_mount(mount):
            continue
        if mount["type"] == "image":
            mount["source"] = _find_running_image(view, stack, key, mount)
            continue
        current = find_current_mount(view, stack, f"{stack.spec.name}_{mount['source']}")
        if current and current.volume_options:
            labels = current.volume_options.labels
            if FILES_SUBPATH_LABEL in labels:  # a client would take the image of `.` for the path's own
                labels = {PATH_KIND_LABEL: labels[PATH_KIND_LABEL]}
            mount["volume"]["labels"] = {
                name: labels[name] for name in (PATH_KIND_LABEL, *DELIVERY_LABELS) if name in labels
            }
    return project


def _find_running_image(view: StoreView, stack: Stack, key: str, mount: Mount) -> str:
    for service in view.find(Service, "name", cluster_service_name(stack.spec.name, key)):
        if image := find_mounted_image(find_running_revision(stack, service).project, key, mount[PATH_KEY]):
            return image
    return str(mount["source"])


def _current_project(view: StoreView, name: str) -> Sections:
    stack = find_stack(view, name)
    return stack.current_revision.project if stack else {}


def _mounts_and_volumes(project: Sections) -> Sections:
    services = project.get("services", {})
    return {
        "services": {name: {"volumes": service.get("volumes")} for name, service in services.items()},
        "volumes": project.get("volumes", {}),
    }


def _placed_paths(view: StoreView, name: str) -> set[str]:
    placements = view.find(VolumePlacement, "project", name)
    paths = (path_of_volume(name, placement.spec.name) for placement in placements if not placement.pending_removal)
    return {path for path in paths if path is not None}


def _reported_paths(view: StoreView, name: str) -> set[str]:
    paths = (path_of_volume(name, volume) for node in view.all(Node) for volume in node.description.volumes or ())
    return {path for path in paths if path is not None}


def _is_retained(view: StoreView, tag: RegistryTag) -> bool:
    """Return whether the tag's image is complete, and cannot be collected before the client has deployed it."""
    if not (tag.former_paths or is_tag_needed(view, UNPINNED_TAG_PREFIX + tag.id)):
        return False
    return find_claimed_manifest(view, tag.repository, tag.digest) is not None
