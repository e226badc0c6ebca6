"""Keeps a remote `watch` out of mounts if the cluster's release, 0.4.0 or older, would not save the files that it replaces."""

from __future__ import annotations

import os
from collections.abc import Mapping
from functools import cache
from pathlib import PurePosixPath

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.urls import object_path
from cli.copy.paths import CopyPath
from cli.copy.remote import resolve_container_copy_target


def require_outside_mounts(client: DaemonClient, container: str, files: Mapping[str, str]) -> None:
    """Raise CliError if a sync would change a volume or a host directory. `files` maps container paths to local paths."""
    mounts = _fetch_writable_mounts(client, container)
    if not mounts:
        return

    @cache
    def resolve_directory(path: PurePosixPath) -> PurePosixPath:
        """Follow the container's symlinks, as a sync does."""
        if not path.name:
            return path
        unresolved = resolve_directory(path.parent) / path.name
        resolved, _ = resolve_container_copy_target(client, CopyPath(container, str(unresolved)))
        return PurePosixPath(resolved.path)

    for target, source in files.items():
        given = PurePosixPath("/", target)
        path = resolve_directory(given.parent) / given.name
        is_directory = os.path.isdir(source) and not os.path.islink(source)
        for mount in mounts:
            is_inside = mount in path.parents
            would_empty = mount.is_relative_to(path) and not is_directory
            if is_inside or would_empty:
                raise CliError(
                    f"cannot sync {given}, because a node runs an older release that could not restore the mount at "
                    f"{mount}: run `shoal cluster upgrade`, or add the path to the watch rule's `ignore` and restart watch"
                )


def _fetch_writable_mounts(client: DaemonClient, container: str) -> list[PurePosixPath]:
    """Return the mounted directories. A sync replaces a mounted file only in the container."""
    directories = []
    for mount in client.get(object_path("containers", container, "json")).get("Mounts") or ():
        if mount["Type"] in ("volume", "bind") and mount.get("RW"):
            resolved, kind = resolve_container_copy_target(client, CopyPath(container, mount["Destination"]))
            if kind.is_dir:
                directories.append(PurePosixPath(resolved.path))
    return directories
