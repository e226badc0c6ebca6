"""Reports what a deploy would do to a path's files, before it changes anything. All functions block, and raise ValueError and OSError."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec
from msgspec.structs import replace

from common.fs.file_tree import stream_tar
from common.project_paths import CONTENT_NAME
from common.projectfiles.archive import add_listing, listing_to_tree
from common.projectfiles.listing import (
    DIRECTORY,
    EMPTY_DIRECTORY,
    Listing,
    ancestors,
    decode_listing,
    decode_name,
    encode_name,
    is_inside_any,
    listing_digest,
    parent_name,
)
from common.projectfiles.manifest import FilesManifest, FileTracking
from common.projectfiles.merge import DeliveredFiles, plan_checkout
from common.protocol.project_files_api import CheckFilesRequest, CheckFilesResponse
from worker.runtime.syscalls import open_directory
from worker.volumes.project_index import list_image
from worker.volumes.project_record import read_record
from worker.volumes.project_tree import ProjectTree, read_manifest, scan_image
from worker.volumes.project_usage import inspect_usage
from worker.volumes.sync_journal import RestoredProjectTree, read_journal

_MAX_DEPTH = 256  # path components


def check_volume(volume: Path, request: CheckFilesRequest) -> CheckFilesResponse:
    if request.usage_of is not None:
        return CheckFilesResponse(usage=inspect_usage(volume, request.usage_of))

    with open_directory(volume) as root:
        record = read_record(root)
        tree = RestoredProjectTree(root, read_journal(volume))
        response = _compare(record.files, tree, _decode_files(request), request)
    has_deployed_files = record.is_complete and record.image == request.image
    return replace(response, is_unchanged=response.is_unchanged and has_deployed_files)


def check_image(image_root: Path, request: CheckFilesRequest) -> CheckFilesResponse:
    """Compare with the deployed image of a path that has no volume. Its untracked files must be carried into the next image."""
    deployed = list_image(image_root)
    project = _decode_files(request)
    with open_directory(image_root) as root:
        response = _compare(
            DeliveredFiles(written=deployed, manifest=read_manifest(image_root)), ProjectTree(root), project, request
        )
    carried = _find_carried_files(deployed, project, response.ignored)
    combined = {**carried, **project}
    if combined == deployed and not response.is_unchanged:  # only the manifest changes, which needs another tag
        combined["kept"] = EMPTY_DIRECTORY
    digest = listing_digest(combined) if carried else ""
    replaced = sorted({*response.replaced, *response.conflicts, *response.skipped})  # a file in place of a directory
    return replace(response, combined_digest=digest, replaced=replaced, conflicts=[], skipped=[])


def stream_combined_image(deployed_root: Path, uploaded_root: Path) -> Iterator[bytes]:
    """Yield the tar archive of an uploaded image, with the files of the deployed one that its manifest keeps."""
    project = scan_image(uploaded_root)
    manifest = read_manifest(uploaded_root)
    carried = _find_carried_files(scan_image(deployed_root), project, manifest.kept)
    tree = listing_to_tree(str(uploaded_root / CONTENT_NAME), project, manifest)
    add_listing(tree, str(deployed_root / CONTENT_NAME), carried, has_owners=True)
    yield from stream_tar(tree.entries, tree.read)


def _find_carried_files(deployed: Listing, project: Listing, kept: Iterable[str]) -> Listing:
    roots = {*map(decode_name, kept)}
    names: set[str] = set()
    for name in deployed.keys() - project.keys():
        has_directory = all(project.get(outer, EMPTY_DIRECTORY).kind == DIRECTORY for outer in ancestors(name))
        if has_directory and is_inside_any(name, roots):
            names.update((name, *ancestors(name)))
    return {name: deployed[name] for name in names - project.keys()}


def _decode_files(request: CheckFilesRequest) -> Listing:
    project = decode_listing(request.files)
    for name in project:
        components = name.split("/")
        if components[0] != CONTENT_NAME or ".." in components or "\0" in name or len(components) > _MAX_DEPTH:
            raise ValueError(f"invalid file name {name!r}")
    return project


def _compare(
    delivered: DeliveredFiles, tree: ProjectTree, project: Listing, request: CheckFilesRequest
) -> CheckFilesResponse:
    try:
        manifest = msgspec.json.decode(request.manifest, type=FilesManifest)
        tracking = msgspec.json.decode(request.tracking, type=FileTracking)
    except msgspec.MsgspecError as error:
        raise ValueError(f"invalid manifest: {error}") from None
    plan = plan_checkout(
        delivered,
        tree,
        project,
        manifest._replace(tracking=tracking),
        request.policy,
        is_read_only=not request.has_volume,
        is_other_directory=request.is_other_directory,
    )
    return CheckFilesResponse(
        is_complete=True,
        is_unchanged=not (plan.writes or plan.removals or plan.conflicts or plan.equal or plan.unrecorded),
        writes=[encode_name(name) for name in plan.writes if project[name].kind != DIRECTORY],
        removals=[encode_name(name) for name in plan.removals if not tree.is_directory(name)],
        overwrites=_encode_outermost(plan.overwrites),
        conflicts=_encode_outermost(plan.conflicts),
        skipped=_encode_outermost(plan.skipped),
        ignored=_encode_outermost(plan.kept),
        kept=_encode_outermost(plan.unverified),
        uncommitted=[*map(encode_name, plan.uncommitted)],
        added=[*map(encode_name, plan.added)],
        replaced=[*map(encode_name, plan.replaced)],
        senders=plan.senders,
        has_tracking=True,
        new_directories=[
            encode_name(name) for name in plan.writes if project[name].kind == DIRECTORY and not tree.exists(name)
        ],
    )


def _encode_outermost(names: list[str]) -> list[str]:
    listed = set(names)
    return [encode_name(name) for name in names if parent_name(name) not in listed]
