"""Finds the project paths whose data is already in a directory on a node.

A local deploy, and any deploy by an earlier release, mounts a project path by its absolute name on the client. Such a path keeps that
bind mount, because a volume would start empty.
"""

from __future__ import annotations

import os
import re

from common.compose.names import Sections
from common.compose.values import as_bool
from common.composefile.project_paths import ProjectPaths
from common.project_paths import FILES, SEED
from common.projectfiles.deployed import DeployedPaths, host_source, service_mounts
from common.projectfiles.layout import nearest_ancestor
from common.projectfiles.listing import has_any_file

_LEADING_DIRECTORIES = re.compile(r"^(~/|(\.\./)+)")


def find_host_data(project: Sections, paths: ProjectPaths, deployed: DeployedPaths) -> dict[str, str]:
    """Map each path that stays a bind mount to its absolute path on the node."""
    found = _find_recorded(project, paths, deployed) | _find_mounted(project, paths, deployed)
    locations = {path: location for location, path in paths.by_source.items()}
    return {
        path: source
        for path, source in found.items()
        if not nearest_ancestor(path, deployed.volumes)
        and not _replaces_host_data(locations[path], paths.settings.get(path, {}).get("content"))
    }


def _replaces_host_data(location: str, policy: object) -> bool:
    """Return whether the user has asked for this checkout's content instead. `files` promises to keep the other files of a directory."""
    if policy == FILES:
        return os.path.isfile(location)
    return policy == SEED and has_any_file(location)


def _find_mounted(project: Sections, paths: ProjectPaths, deployed: DeployedPaths) -> dict[str, str]:
    """Match the current revision's bind mounts.

    A read-only one is kept only if a service writes into it, or if there is nothing to send in its place.
    """
    mounts = [(name, mount, host_source(deployed.project, mount)) for name, mount in service_mounts(deployed.project)]
    written = [source for _, mount, source in mounts if source and not as_bool(mount.get("read_only"), "")]

    found = {}
    for name, mount, source in mounts:
        location = _find_same_mount(project, paths, name, mount.get("target"), source)
        if not location:
            continue
        has_data = any(f"{other}/".startswith(f"{source}/") for other in written)
        if has_data or not os.path.exists(location):
            found[paths.by_source[location]] = source
    return found


def _find_same_mount(project: Sections, paths: ProjectPaths, service: str, target: object, source: str) -> str:
    """Return the location of the project path that a deployed mount stands for, or "". The service may have been renamed."""
    if source in paths.by_source:
        return source
    is_renamed = service not in project["services"]
    candidates = {}
    for name, mount in service_mounts(project):
        location = host_source(project, mount)
        path = paths.by_source.get(location)
        if path and (is_renamed or name == service) and mount.get("target") == target and _can_name(source, path):
            candidates[path] = location
    return candidates[max(candidates, key=len)] if candidates else ""


def _find_recorded(project: Sections, paths: ProjectPaths, deployed: DeployedPaths) -> dict[str, str]:
    """Match the directories of services that were removed. One with this checkout's own path takes precedence."""
    mounted = {host_source(project, mount) for _, mount in service_mounts(project)}
    found = {}
    for source in sorted(set(deployed.host_paths) - mounted):
        matches = [path for path in paths.writable if path != "." and _can_name(source, path)]
        if matches:
            found[max(matches, key=len)] = source
    own = {path: location for location, path in paths.by_source.items() if location in deployed.host_paths}
    return found | own


def _can_name(source: str, path: str) -> bool:
    """Return whether `source` is what `path` resolves to in some checkout."""
    tail = _LEADING_DIRECTORIES.sub("", path)
    if tail in (".", "..", "~"):
        return bool(source)
    return source.endswith(f"/{tail}")
