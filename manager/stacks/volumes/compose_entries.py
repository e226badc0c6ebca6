"""Finds the entry of a compose file that holds a volume's settings."""

from __future__ import annotations

from contextlib import suppress

from common.compose.errors import ComposeError
from common.compose.names import EXTENSION_KEY, STACK_LABEL, StackContext
from common.model import ContainerSpec, ServiceSpec, Stack
from common.model.shared import Mount
from common.model.stack import Project
from common.project_paths import display_path, path_of_volume
from common.projectfiles.deployed import MOVED_TO_KEY, PATH_KEY, service_mounts
from common.responses.volumes import ComposeEntryJson
from common.specs.volume_labels import REPROVISION_LABEL, mount_placement_labels
from common.specs.volume_names import matches_mount_source
from common.specs.volume_placement import is_global, is_placeable_volume
from manager.state.stack_policy import stack_policy
from manager.store.base import StoreView


def find_volume_key(stack: str, project: Project, name: str) -> str:
    """Return the key under `volumes` that declares the volume, or ""."""
    declared = project.get("volumes", {})
    names = StackContext(stack, {"volumes": declared})
    for key in declared:
        with suppress(ComposeError):  # an unused entry is never validated
            if names.resolve_name("volumes", key, "") == name:
                return key
    return ""


def find_project_path(stack: str, project: Project, volume: str) -> str:
    """Return the volume's path as the compose file has it now, or "" for a named volume."""
    stored = path_of_volume(stack, volume)
    if stored is None:
        return ""
    mounts = (mount for _, mount in service_mounts(project) if mount.get(PATH_KEY) == stored)
    current = next((mount[MOVED_TO_KEY] for mount in mounts if MOVED_TO_KEY in mount), stored)
    return display_path(str(current))


def find_backup_entry(view: StoreView, spec: ServiceSpec, volume: str) -> ComposeEntryJson | None:
    """Return where the service's compose file takes the volume's `backup`, or None if it would be rejected or ignored."""
    name = spec.labels.get(STACK_LABEL, "")
    stack = next(iter(view.find(Stack, "name", name)), None)
    if stack is None or is_global(spec.mode) or not stack_policy(view, name).protects_volumes:
        return None

    container = spec.task_template.container_spec or ContainerSpec()
    mount = next((each for each in container.mounts if matches_mount_source(each.source, volume)), None)
    if mount is None or not _accepts_backup(mount):
        return None

    project = stack.current_revision.project
    key = find_volume_key(name, project, mount.source)
    if not key or project["volumes"][key].get("external"):
        return None
    if path := find_project_path(name, project, volume):
        return {"Stack": name, "Keys": [EXTENSION_KEY, "paths", path]}
    return {"Stack": name, "Keys": ["volumes", key, EXTENSION_KEY]}


def _accepts_backup(mount: Mount) -> bool:
    return is_placeable_volume(mount) and REPROVISION_LABEL not in mount_placement_labels(mount)
