"""Keeps data visible to a mount of `.` in a rollback to a revision from before a path inside it got its own volume."""

from __future__ import annotations

import copy
import posixpath
from collections.abc import Iterator
from typing import Any

from common.compose.names import Sections
from common.project_paths import (
    CONTENT_NAME,
    DATA_PATH,
    PATH_KIND_LABEL,
    display_path,
)
from common.projectfiles.deployed import MOVED_TO_KEY, PATH_KEY, Mount, is_path_mount, service_mounts
from manager.state.later_volumes import find_nested_target, holds_only_data


def include_later_volumes(
    target: dict[str, dict[str, Any]], current: Sections
) -> tuple[dict[str, dict[str, Any]], list[str]]:
    """Return the target project with those volumes, and a note for each one that is left out so that its files roll back."""
    later = _find_later_mounts(target, current)
    if not later:
        return target, []

    project = copy.deepcopy(target)
    notes = set()
    for service, outer in _list_data_mounts(target):
        mounts = project["services"][service]["volumes"]
        for path, inner in later.items():
            nested = _nest_mount(outer, path, inner)
            if not nested or any(posixpath.normpath(mount["target"]) == nested["target"] for mount in mounts):
                continue
            if holds_only_data(inner["volume"]["labels"]):
                mounts.append(nested)
                project["volumes"][inner["source"]] = current["volumes"].get(inner["source"], {})
            else:
                notes.add(
                    f"{display_path(path)} returns to this revision's files. Newer data stays in its own volume, which the "
                    "next `shoal up` mounts again"
                )
    return project, sorted(notes)


def _find_later_mounts(target: Sections, current: Sections) -> dict[str, Mount]:
    """Return a mount of each volume that only the current revision has, by path."""
    known = target.get("volumes", {})
    mounts = (mount for _, mount in _list_data_mounts(current) if mount["source"] not in known)
    return {str(mount.get(MOVED_TO_KEY, mount[PATH_KEY])): mount for mount in mounts}


def _list_data_mounts(project: Sections) -> Iterator[tuple[str, Mount]]:
    for service, mount in service_mounts(project):
        is_volume = is_path_mount(mount) and mount["type"] == "volume"
        if is_volume and mount["volume"]["labels"][PATH_KIND_LABEL] == DATA_PATH:
            yield service, mount


def _nest_mount(outer: Mount, path: str, inner: Mount) -> Mount:
    """Return a mount of the path's volume at its place in `outer`, or {} if `outer` does not show it through the volume of `.`."""
    target = find_nested_target(outer["target"], outer["volume"].get("subpath", ""), path)
    if outer[PATH_KEY] != "." or not target:
        return {}
    return {
        **inner,
        "target": target,
        "read_only": outer.get("read_only", False),
        "volume": {**inner["volume"], "subpath": CONTENT_NAME},
    }
