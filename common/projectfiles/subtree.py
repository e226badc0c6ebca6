"""Describes one path inside a files image as if it had an image of its own."""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Mapping
from typing import TypeVar

from common.project_paths import CONTENT_NAME, path_below
from common.projectfiles.listing import encode_name
from common.projectfiles.manifest import FilesManifest
from common.projectfiles.tracking import GitStatus

T = TypeVar("T")


def select_entries(entries: Mapping[str, T], top: str) -> dict[str, T]:
    """Return the entries at and below the name `top`, which becomes CONTENT_NAME."""
    inside = (name for name in entries if path_below(top, name) is not None)
    return {CONTENT_NAME + name.removeprefix(top): entries[name] for name in inside}


def select_manifest(manifest: FilesManifest, subpath: str) -> FilesManifest:
    name = f"{CONTENT_NAME}/{subpath}"
    top = encode_name(name)
    original = manifest.tracking
    tracking = original._replace(
        senders={CONTENT_NAME: GitStatus(manifest).find_sender(name), **select_entries(original.senders, top)},
        deleted=select_entries(original.deleted, top),
    )
    if original.untracked is not None:
        tracking = tracking._replace(untracked=_select_trees(original.untracked, top))
    if original.repository:
        tracking = tracking.with_repository(original.repository)

    selected = manifest._replace(
        location=posixpath.join(manifest.location, subpath), kept=_select_trees(manifest.kept, top), tracking=tracking
    )
    return selected.with_mount_points(_select_trees(manifest.mount_points, top))


def _select_trees(names: Iterable[str], top: str) -> list[str]:
    """Select from names that each stand for everything below them."""
    trees = dict.fromkeys(names)
    if any(path_below(name, top) for name in trees):
        return [CONTENT_NAME]
    return [*select_entries(trees, top)]
