"""Finds the mounts that a remote `watch` changes, if the cluster's release, 0.4.0 or older, does not save the replaced files."""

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


def find_changed_mounts(client: DaemonClient, container: str, files: Mapping[str, str]) -> set[PurePosixPath]:
    """Return the volumes and host directories that a sync changes. `files` maps container paths to local paths.

    Raises CliError if the sync would empty one, which newer nodes refuse themselves.
    """
    changed: set[PurePosixPath] = set()
    mounts = _fetch_writable_mounts(client, container)
    if not mounts:
        return changed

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
            if mount.is_relative_to(path) and not is_directory:
                raise CliError(
                    f"cannot delete {given}, which would empty the mount at {mount}: "
                    "restore the local directory, or add it to the watch rule's `ignore`"
                )
            if mount in path.parents:
                changed.add(mount)
    return changed


def _fetch_writable_mounts(client: DaemonClient, container: str) -> list[PurePosixPath]:
    """Return the mounted directories. A sync replaces a mounted file only in the container."""
    directories = []
    for mount in client.get(object_path("containers", container, "json")).get("Mounts") or ():
        if mount["Type"] in ("volume", "bind") and mount.get("RW"):
            resolved, kind = resolve_container_copy_target(client, CopyPath(container, mount["Destination"]))
            if kind.is_dir:
                directories.append(PurePosixPath(resolved.path))
    return directories
