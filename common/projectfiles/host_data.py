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

_LEADING_DIRECTORIES = re.compile(r"^(~/|(\.\./)+)")


def find_host_data(project: Sections, paths: ProjectPaths, deployed: DeployedPaths) -> dict[str, str]:
    """Map each path that stays a bind mount to its absolute path on the node."""
    found = _find_recorded(project, paths, deployed) | _find_mounted(project, paths, deployed)
    return {
        path: source
        for path, source in found.items()
        if not nearest_ancestor(path, deployed.volumes)
        and paths.settings.get(path, {}).get("content") not in (SEED, FILES)
    }


def _find_mounted(project: Sections, paths: ProjectPaths, deployed: DeployedPaths) -> dict[str, str]:
    """Match the current revision's bind mounts. A read-only one is kept only if there is nothing to send in its place."""
    targets: dict[str, set[str]] = {}
    for _, mount in service_mounts(project):
        targets.setdefault(host_source(project, mount), set()).add(str(mount.get("target")))

    found = {}
    for _, mount in service_mounts(deployed.project):
        source = host_source(deployed.project, mount)
        is_writable = not as_bool(mount.get("read_only"), "")
        for location, path in paths.by_source.items():
            is_same_mount = mount.get("target") in targets.get(location, ()) and _can_name(source, path)
            if (source == location or is_same_mount) and (is_writable or not os.path.exists(location)):
                found[path] = source
    return found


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
