"""Compares the project's files on the node with those of the deployed checkout. All functions block, and raise OSError."""

from __future__ import annotations

import os
from pathlib import Path

from common.errors import Conflict
from common.model.compose_import import ComposeImport
from common.projectfiles.listing import (
    DIRECTORY,
    FileEntry,
    Listing,
    encode_listing,
    scan_path,
)
from common.projectfiles.merge import DeliveredFiles
from common.projectfiles.node_files import describe_missing_files
from common.projectfiles.tracking import GitStatus
from worker.runtime.syscalls import open_directory
from worker.volumes.project_record import DeliveryRecord, write_record
from worker.volumes.project_tree import ProjectTree, read_manifest, scan_image


def check_read_only_path(record: ComposeImport, source: str, image_root: Path) -> None:
    """Raise Conflict unless the uploaded checkout has the node's files."""
    if problem := describe_missing_files(source, _list_read_only_files(record, source), scan_image(image_root)):
        raise Conflict(problem)


def encode_read_only_files(record: ComposeImport) -> dict[str, dict[str, FileEntry]]:
    """List the read-only paths for a client's plan, which uploads nothing."""
    return {source: encode_listing(_list_read_only_files(record, source)) for source in record.read_only_paths}


def _list_read_only_files(record: ComposeImport, source: str) -> Listing:
    if not os.path.exists(source):
        return {}
    copied = (path for volume in record.volumes for path in volume.sources.values())
    nested = [path.removeprefix(f"{source}/") for path in copied if path.startswith(f"{source}/")]
    return _without_directories(scan_path(source, excluded=nested).listing)


def list_tracked_files(image_root: Path) -> Listing:
    status = GitStatus(read_manifest(image_root))
    files = _without_directories(scan_image(image_root))
    return {name: entry for name, entry in files.items() if not status.is_ignored(name)}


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


def _without_directories(listing: Listing) -> Listing:
    return {name: entry for name, entry in listing.items() if entry.kind != DIRECTORY}
