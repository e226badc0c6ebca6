"""Compares a path's changed files with the cluster's, and derives the files of the next generation."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from common.project_paths import CONTENT_NAME
from common.projectfiles.listing import (
    EMPTY_DIRECTORY,
    Listing,
    decode_name,
    encode_listing,
    has_files,
    is_inside_any,
    listing_digest,
)
from common.projectfiles.manifest import FilesManifest

if TYPE_CHECKING:
    from common.responses.project_files import FileCheckJson

# Sends a CheckFilesRequest and returns the response, both as JSON values: the CLI does not import the model.
CheckFiles = Callable[[dict[str, Any]], "FileCheckJson"]


class Comparison(NamedTuple):
    """Holds a CheckFilesResponse (common/protocol/project_files_api.py)."""

    is_complete: bool = False
    is_unchanged: bool = False
    combined_digest: str = ""
    writes: Sequence[str] = ()
    removals: Sequence[str] = ()
    overwrites: Sequence[str] = ()
    conflicts: Sequence[str] = ()
    skipped: Sequence[str] = ()
    ignored: Sequence[str] = ()
    unverified: Sequence[str] = ()
    uncommitted: Sequence[str] = ()
    added: Sequence[str] = ()
    replaced: Sequence[str] = ()
    senders: Mapping[str, str] = {}
    has_tracking: bool = False
    new_directories: Sequence[str] = ()

    def with_renamed_sender(self, former: str, current: str) -> Comparison:
        senders = {name: current if sender == former else sender for name, sender in self.senders.items()}
        return self._replace(senders=senders)


class NextFiles(NamedTuple):
    """Holds the content of a files image, and the digest in its tag."""

    listing: Listing
    manifest: FilesManifest
    digest: str

    def with_tracking(self, **changes: Any) -> NextFiles:
        tracking = self.manifest.tracking._replace(**changes)
        return self._replace(manifest=self.manifest._replace(tracking=tracking))


def compare_files(
    check: CheckFiles, files: NextFiles, *, volume: str, has_volume: bool, image: str, policy: str
) -> Comparison:
    """Compare the files with the volume, or with the deployed `image` if the path has no volume."""
    request = {
        "Volume": volume,
        "Files": encode_listing(files.listing),
        "Manifest": files.manifest.encode().decode(),
        "Tracking": files.manifest.tracking.encode().decode(),
        "Policy": policy,
        "Image": image,
        "HasVolume": has_volume,
    }
    response: FileCheckJson = check(request)
    return Comparison(
        is_complete=response.get("IsComplete", False),
        is_unchanged=response.get("IsUnchanged", False),
        combined_digest=response.get("CombinedDigest", ""),
        writes=response.get("Writes", ()),
        removals=response.get("Removals", ()),
        overwrites=response.get("Overwrites", ()),
        conflicts=response.get("Conflicts", ()),
        skipped=response.get("Skipped", ()),
        ignored=response.get("Ignored", ()),
        unverified=response.get("Kept", ()),
        uncommitted=response.get("Uncommitted", ()),
        added=response.get("Added", ()),
        replaced=response.get("Replaced", ()),
        senders=response.get("Senders", {}),
        has_tracking=response.get("HasTracking", False),
        new_directories=response.get("NewDirectories", ()),
    )


def keeps_deployed_files(files: NextFiles, comparison: Comparison) -> bool:
    """Return whether a new generation would change nothing, as for a fresh clone."""
    has_only_placeholders = not has_files(files.listing) and not comparison.removals
    return comparison.is_unchanged or has_only_placeholders or CONTENT_NAME in comparison.skipped


def apply_comparison(files: NextFiles, comparison: Comparison) -> NextFiles:
    """Leave out the skipped files, and protect them and the missing untracked ones from deletion."""
    if comparison.is_complete:
        files = files.with_tracking(senders=comparison.senders)
    kept = sorted({*comparison.skipped, *comparison.ignored})
    if not kept:
        return files
    skipped = {*map(decode_name, comparison.skipped)} - {CONTENT_NAME}
    listing = {name: entry for name, entry in files.listing.items() if not is_inside_any(name, skipped)}
    markers = {f"kept/{name}": EMPTY_DIRECTORY for name in kept}  # the same files without them are another generation
    manifest = files.manifest._replace(kept=[*files.manifest.kept, *kept])
    return NextFiles(listing, manifest, listing_digest(listing | markers))
