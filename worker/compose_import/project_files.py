"""Compares the project's files on the node with those of the deployed checkout. All functions block, and raise OSError."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

from common.errors import Conflict
from common.projectfiles.gitignore import IgnoreRules
from common.projectfiles.listing import DIRECTORY, Listing, as_valid_unicode, relative_name, scan_path
from common.projectfiles.merge import DeliveredFiles
from worker.runtime.syscalls import open_directory
from worker.volumes.project_record import DeliveryRecord, write_record
from worker.volumes.project_tree import ProjectTree, read_manifest, scan_image

_MAX_LISTED_FILES = 5


def check_read_only_path(source: str, image_root: Path, copied: Sequence[str]) -> None:
    """Raise Conflict unless the checkout has the node's files, which are often certificates or production settings.

    `copied` lists the paths that become volumes.
    """
    if not os.path.exists(source):
        return
    checkout = scan_image(image_root)
    nested = [path.removeprefix(f"{source}/") for path in copied if path.startswith(f"{source}/")]
    files = _without_directories(scan_path(source, excluded=nested).listing)
    names = [name for name, entry in files.items() if name not in checkout or checkout[name].content != entry.content]
    if names:
        raise Conflict(
            f"your checkout lacks the node's version of {format_files(source, names)}: copy it into the project, or "
            f"mount {source} by its absolute path"
        )


def list_tracked_files(image_root: Path) -> Listing:
    ignored = IgnoreRules(read_manifest(image_root))
    files = _without_directories(scan_image(image_root))
    return {name: entry for name, entry in files.items() if not ignored.find_root(name)}


def adopt_files(volume: Path, checkout: Listing) -> list[str]:
    """Let later deploys update the copied files that equal the checkout's. Return the names of those that differ.

    The application may have written either kind, so deploys delete neither.
    """
    with open_directory(volume) as root:
        tree = ProjectTree(root)
        existing = {name: entry for name, entry in checkout.items() if tree.exists(name)}
        equal = {name: entry for name, entry in existing.items() if tree.has_content(name, entry)}
        different = {name: entry for name, entry in existing.items() if name not in equal}
        write_record(root, DeliveryRecord(files=DeliveredFiles(written=equal, offered=different, unverified={*equal})))
    return [*different]


def format_files(directory: str, names: Sequence[str]) -> str:
    paths = sorted(as_valid_unicode(f"{directory}/{relative_name(name)}").removesuffix("/") for name in names)
    listed = ", ".join(paths[:_MAX_LISTED_FILES])
    return listed if len(paths) <= _MAX_LISTED_FILES else f"{listed} and {len(paths) - _MAX_LISTED_FILES} more"


def _without_directories(listing: Listing) -> Listing:
    return {name: entry for name, entry in listing.items() if entry.kind != DIRECTORY}
