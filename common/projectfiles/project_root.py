"""Keeps the volume of `.`, the whole project, from capturing the paths that later commits mount inside it.

The application may still write to such a path until its task is replaced. The node copies those files (worker/volumes/project_split.py).
"""

from __future__ import annotations

import os
import posixpath
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress

from common.project_paths import CONTENT_NAME, path_below
from common.projectfiles.deployed import PATH_KEY, DeployedPaths, is_path_mount, service_mounts
from common.projectfiles.layout import nearest_ancestor
from common.projectfiles.listing import ancestors
from common.projectfiles.parent_mounts import is_parent_directory


def find_separable_paths(
    writable: Collection[str],
    configured: Collection[str],
    deployed: DeployedPaths,
    unchanged_services: Collection[str],
    is_unwritten: Callable[[str], bool],
) -> set[str]:
    """Return the new paths that stay out of the existing volume of `.`. Blocking.

    A path must share that volume if a service would continue to see it there: through a mount of `..`, or because it is one of the
    `unchanged_services`, which keep their deployed mounts. Those do not hold back a `configured` path, whose settings need a volume.
    """
    mounts = [*_list_root_mounts(deployed)]
    deployed_paths = {path for _, path in mounts}
    if "." in deployed_paths and any(map(is_parent_directory, deployed.contents())):
        return set()
    deployed_paths.update(mount.subpath or "." for mount in deployed.former_mounts if mount.root == ".")

    unchanged = {path for service, path in mounts if service in unchanged_services}
    shared: set[str] = set()
    separable = set()
    for path in sorted(writable):
        if path == "." or nearest_ancestor(path, deployed.volumes) != ".":
            continue
        is_deployed = any(path_below(path, other) is not None for other in deployed_paths)
        has_outer_user = path not in configured and nearest_ancestor(path, shared | unchanged)
        if is_deployed or has_outer_user or not is_unwritten(path):
            shared.add(path)
        else:
            separable.add(path)
    return separable


def _list_root_mounts(deployed: DeployedPaths) -> Iterator[tuple[str, str]]:
    """Yield the service and the project path of each mount of the volume of `.`, including read-only ones."""
    for service, mount in service_mounts(deployed.project):
        if is_path_mount(mount) and mount["type"] == "volume" and mount[PATH_KEY] == ".":
            yield service, path_below(CONTENT_NAME, mount["volume"].get("subpath", "")) or "."


def list_unmounted_entries(location: str, mounted: Collection[str]) -> list[str]:
    """Return the outermost files and directories of the project at `location` that no mounted path needs. Blocking."""
    outermost = [path for path in mounted if nearest_ancestor(path, {*mounted} - {path}) == ""]
    directories = {directory for path in outermost for directory in ancestors(path)}
    needed = {*outermost, *directories}
    if "." in needed or any(os.path.islink(os.path.join(location, path)) for path in needed):
        return []  # a link can lead to any other part of the project

    entries: set[str] = set()
    for directory in ("", *directories):
        with suppress(OSError):  # the scan reports it
            entries.update(posixpath.join(directory, name) for name in os.listdir(os.path.join(location, directory)))
    return sorted(entries - needed)
