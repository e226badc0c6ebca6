"""Decides which of the project's volumes a mount of a parent directory, such as `..`, includes.

Their place depends on the name of the checkout's directory, so the first deploy decides. Later deploys keep the deployed mounts,
because a new one would hide what the application has written to that place.
"""

from __future__ import annotations

import os
import posixpath
from collections.abc import Iterable, Iterator, Mapping

from common.project_paths import CONTENT_NAME, path_below
from common.projectfiles.deployed import PATH_KEY, DataMount, DeployedPaths, is_path_mount, service_mounts


def is_parent_directory(path: str) -> bool:
    return set(path.split("/")) == {".."}


def find_included_roots(
    parent: str, roots: Iterable[str], locations: Mapping[str, str], deployed: DeployedPaths
) -> dict[str, str]:
    """Map the included volumes to their paths relative to `parent`. `locations` has the mounted paths on this machine."""
    if parent in deployed.volumes or parent in deployed.contents():
        return _find_deployed_roots(parent, deployed)

    included = {}
    for root in roots:
        if root in locations and path_below(".", root) is not None:
            relative = os.path.relpath(locations[root], locations[parent]).replace(os.sep, "/")
            if _is_place_of_root(parent, relative, root):
                included[root] = relative
    return dict(sorted(included.items()))


def _find_deployed_roots(parent: str, deployed: DeployedPaths) -> dict[str, str]:
    """Return the volumes that every deployed mount of `parent` includes."""
    mounts = [*_whole_path_mounts(deployed)]
    by_mount = [set(_roots_inside(outer, mounts)) for outer in mounts if outer.root == parent]
    if not by_mount:
        return {}
    return dict(sorted(set.intersection(*by_mount)))


def _roots_inside(outer: DataMount, mounts: Iterable[DataMount]) -> Iterator[tuple[str, str]]:
    for inner in mounts:
        relative = path_below(outer.target, inner.target)
        if inner.service == outer.service and relative and _is_place_of_root(outer.root, relative, inner.root):
            yield inner.root, relative


def _is_place_of_root(parent: str, relative: str, root: str) -> bool:
    """Return whether `relative` is the path from `parent` to `root` in a checkout of any name."""
    depth = len(parent.split("/"))
    names = relative.split("/")
    if len(names) < depth or ".." in names:
        return False
    return posixpath.normpath("/".join(names[depth:])) == root


def _whole_path_mounts(deployed: DeployedPaths) -> Iterator[DataMount]:
    """Yield the mounts of whole volumes, also read-only ones, and of the images of parent directories."""
    yield from (mount for mount in deployed.former_mounts if not mount.subpath)
    for service, mount in service_mounts(deployed.project):
        if not is_path_mount(mount):
            continue
        is_parent_image = mount["type"] == "image" and is_parent_directory(mount[PATH_KEY])
        is_whole_volume = mount["type"] == "volume" and mount["volume"].get("subpath") == CONTENT_NAME
        if is_parent_image or is_whole_volume:
            yield DataMount(service, posixpath.normpath(str(mount.get("target"))), mount[PATH_KEY], "")
