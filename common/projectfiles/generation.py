"""Chooses the image that holds a path's next files, and describes what must be sent for it."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import NamedTuple

from common.compose.errors import ComposeError
from common.fs.git_lfs import USUAL_POINTER_SIZES, is_lfs_pointer
from common.fs.local_git import GitError
from common.project_paths import CONTENT_NAME, DATA, SEED, display_path, files_repository
from common.projectfiles.checkout import PathCheckout
from common.projectfiles.comparison import (
    CheckFiles,
    Comparison,
    NextFiles,
    apply_comparison,
    compare_files,
    keeps_deployed_files,
)
from common.projectfiles.conflicts import (
    check_checkout_is_complete,
    check_no_conflicts,
    describe_comparison,
    describe_replaced_files,
    format_names,
)
from common.projectfiles.contents import PathContent, PathSource
from common.projectfiles.deployed import DeployedPaths
from common.projectfiles.gitignore import IgnoreRules
from common.projectfiles.listing import EMPTY_DIRECTORY, TEXT, Listing, encode_name, listing_digest, with_mount_points
from common.projectfiles.manifest import FOLLOWED_CHECKOUT, FilesManifest, FileTracking, read_ignore_files
from common.projectfiles.unfetched import UnfetchedFiles

_MAX_TAG_NAME_LENGTH = 60
_USUAL_DIRECTORY_MODES = (0o700, 0o750, 0o755, 0o775, 0o777)


class FileDelivery(NamedTuple):
    """Describes the files of one path that differ from the deployed ones, or are not in the registry.

    `location` is the path on this machine. The files are uploaded as `tag`. `combination` is the query of the request that then adds
    the deployed files that this checkout lacks, if one is needed.
    """

    path: str
    location: str
    listing: Listing
    manifest: FilesManifest
    tag: str
    combination: dict[str, str]
    deployed_image: str
    is_changed: bool
    needs_upload: bool

    @property
    def is_new(self) -> bool:
        return not self.deployed_image


class SentPath(NamedTuple):
    """Describes a path whose files come from this checkout, whether or not they have changed."""

    path: str
    location: str
    has_deployed_files: bool


@dataclass
class GenerationPlanner:
    """Collects the deliveries and the notes of one deploy. Its methods block, and raise ComposeError.

    `is_followed` means that the checkout is a followed repository's, which has only tracked files.
    `unfetched` has an entry for each path that was examined.
    """

    stack: str
    deployed: DeployedPaths
    registry: str
    check: CheckFiles
    is_followed: bool = False
    deliveries: list[FileDelivery] = field(default_factory=list)
    sent_paths: list[SentPath] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    unfetched: dict[str, UnfetchedFiles] = field(default_factory=dict)

    def with_image(self, source: PathSource, content: PathContent) -> PathContent:
        if content.listing is not None:
            self.sent_paths.append(SentPath(source.path, source.location, self._has_deployed_files(source)))
            return content._replace(image=self.choose_image(source, content, content.listing))
        if not source.location or source.policy in (DATA, SEED):
            return content

        if os.path.exists(source.location):
            if self._is_new_path(source):
                self._record_unfetched(source, {CONTENT_NAME: EMPTY_DIRECTORY})
        elif content.image and (image := self._empty_removed_directory(source, content)):
            return content._replace(image=image, reason="")
        return content

    def choose_image(self, source: PathSource, content: PathContent, listing: Listing) -> str:
        digest = listing_digest(listing)
        is_changed = self._image_name(source, digest) != source.deployed.image
        is_stored = not source.deployed.image or self.is_stored(source.deployed.image)
        if is_stored and not is_changed:
            self._record_unfetched(source, listing, is_deployed=True)
            return source.deployed.image

        files = self._describe_checkout(source, content, listing, digest)
        if not (is_changed and self._needs_comparison(source, content)):
            self._record_unfetched(source, listing, is_deployed=not is_changed)
            return self._add_delivery(source, files, "")

        files, comparison = self._compare_with_history(source, files)
        self._record_unfetched(source, listing, comparison.new_directories)
        check_no_conflicts(source, comparison.conflicts)
        checkout = PathCheckout(source.path, source.location)
        if comparison.removals:
            check_checkout_is_complete(source, comparison.removals, checkout.find_absent_parts())
        self.notes += describe_comparison(source.path, source.policy, comparison)
        if comparison.replaced and not self._is_repeated_job(checkout):
            self.warnings.append(describe_replaced_files(source.path, comparison.replaced))

        if is_stored and self._keeps_image(source, files, comparison):
            return source.deployed.image
        return self._add_delivery(source, apply_comparison(files, comparison), comparison.combined_digest)

    def note_undeployed_changes(self, source: PathSource, content: PathContent, listing: Listing) -> None:
        digest = listing_digest(listing)
        if self._image_name(source, digest) == source.deployed.image:
            return
        changed = []
        if self._needs_comparison(source, content):
            files = self._describe_checkout(source, content, listing, digest)
            comparison = self._compare(source, files)
            if self._keeps_image(source, files, comparison):
                return
            changed = sorted({*comparison.writes, *comparison.removals, *comparison.conflicts})
        names = format_names(source.path, changed or [CONTENT_NAME])
        self.notes.append(f"using the deployed files: run `shoal up` to deploy your changes to {names}")

    def _empty_removed_directory(self, source: PathSource, content: PathContent) -> str:
        """Return an image without the files that a commit deleted along with their directory, or "" if there are none."""
        listing = with_mount_points({CONTENT_NAME: EMPTY_DIRECTORY}, source.nested)
        digest = listing_digest(listing)
        if content.image.endswith(digest) or not self._needs_comparison(source, content):
            return ""
        rules = IgnoreRules(read_ignore_files(source.path, source.location, listing))
        if rules.find_root(CONTENT_NAME, is_directory=True):
            return ""
        if not (self.is_followed or PathCheckout(source.path, source.location).is_absent_from_commit()):
            return ""

        files = self._describe_checkout(source, content, listing, digest).with_tracking(is_missing=True)
        files, comparison = self._compare_with_history(source, files)
        is_file = CONTENT_NAME in comparison.removals
        if (is_file or CONTENT_NAME in comparison.conflicts) and not content.reason:
            self.notes.append(
                f"{display_path(source.path)} is not in this commit, but stays deployed while it is mounted"
            )
        if is_file or comparison.conflicts or not (comparison.has_tracking and comparison.removals):
            return ""
        self.notes += describe_comparison(source.path, source.policy, comparison)
        return self._add_delivery(source, apply_comparison(files, comparison), comparison.combined_digest)

    def _compare_with_history(self, source: PathSource, files: NextFiles) -> tuple[NextFiles, Comparison]:
        """Compare the files, and again if Git can restore some of those that would be kept."""
        comparison = self._compare(source, files)
        if not comparison.uncommitted:
            return files, comparison

        checkout = PathCheckout(source.path, source.location)
        deleted = checkout.find_deleted_versions({*comparison.uncommitted}, self.deployed.commit)
        was_clean = self._continues_clean_deploys(checkout)
        if not (deleted or was_clean):
            return files, comparison
        files = files.with_tracking(deleted=deleted, was_clean=was_clean)
        return files, self._compare(source, files)

    def _continues_clean_deploys(self, checkout: PathCheckout) -> bool:
        """Return whether a checkout without history follows its own clean deploys. Another's may have had private ignore rules."""
        if self.is_followed:
            return self.deployed.clean_directory == ""
        return self._is_repeated_job(checkout)

    def _is_repeated_job(self, checkout: PathCheckout) -> bool:
        """Return whether a shallow clone is in the directory of the last deploy, as a CI job's is. Each one has a new ID."""
        return checkout.is_shallow_clone_at(self.deployed.clean_directory or "")

    def _record_unfetched(
        self, source: PathSource, listing: Listing, new_directories: Collection[str] = (), *, is_deployed: bool = False
    ) -> None:
        submodules = PathCheckout(source.path, source.location).find_empty_submodules(listing)
        candidates = (
            name for name, entry in listing.items() if entry.kind == TEXT and entry.size in USUAL_POINTER_SIZES
        )
        pointers = [name for name in candidates if is_lfs_pointer(source.location + name.removeprefix(CONTENT_NAME))]
        self.unfetched[source.path] = UnfetchedFiles(
            submodules=[format_names(source.path, [name]) for name in submodules],
            pointers=[format_names(source.path, [encode_name(name)]) for name in pointers],
            is_new=self._is_new_path(source) or any(name in new_directories for name in submodules),
            is_deployed=is_deployed,
        )

    def _is_new_path(self, source: PathSource) -> bool:
        return not source.deployed.image and source.path not in self.deployed.volumes

    def _keeps_image(self, source: PathSource, files: NextFiles, comparison: Comparison) -> bool:
        if source.path in self.deployed.volumes:
            return keeps_deployed_files(files, comparison)
        return comparison.is_unchanged

    def _describe_checkout(self, source: PathSource, content: PathContent, listing: Listing, digest: str) -> NextFiles:
        unmounted = [f"{CONTENT_NAME}/{relative}" for relative in source.unmounted]
        manifest = read_ignore_files(source.path, source.location, [*listing, *unmounted])
        tracking = self._read_tracking(source, listing)
        manifest = manifest._replace(
            kept=[*map(encode_name, (*content.databases, *unmounted))],
            has_owners=sys.platform == "linux" and content.policy != DATA,
            tracking=tracking._replace(senders={CONTENT_NAME: tracking.checkout}),
        )
        if source.path in self.deployed.volumes:
            manifest = manifest.with_mount_points(encode_name(f"{CONTENT_NAME}/{each}") for each in source.nested)
        return NextFiles(listing, manifest, digest)

    def _read_tracking(self, source: PathSource, listing: Listing) -> FileTracking:
        checkout = PathCheckout(source.path, source.location)
        if self.is_followed:
            return FileTracking(FOLLOWED_CHECKOUT, untracked=[]).with_repository(checkout.locate_repository())
        try:
            return checkout.read_tracking(listing)
        except GitError as error:
            self.notes.append(f"using .gitignore to find the tracked files in {display_path(source.path)}: {error}")
            return FileTracking(checkout.identity.id)

    def _needs_comparison(self, source: PathSource, content: PathContent) -> bool:
        if content.policy in (DATA, SEED):
            return False
        return source.path in self.deployed.volumes or self.is_stored(source.deployed.image)

    def _compare(self, source: PathSource, files: NextFiles) -> Comparison:
        """Compare the files, and again if this checkout may have delivered some under its ID from before 0.6.0."""
        comparison = self._request_comparison(source, files)
        legacy_id = PathCheckout(source.path, source.location).identity.legacy_sender_id
        has_legacy_files = legacy_id in comparison.senders.values()
        if self.is_followed or not (has_legacy_files or comparison.replaced):
            return comparison

        legacy = self._request_comparison(source, files.with_tracking(checkout=legacy_id))
        if has_legacy_files or len(legacy.replaced) < len(comparison.replaced):
            return legacy.with_renamed_sender(legacy_id, files.manifest.tracking.checkout)
        return comparison

    def _request_comparison(self, source: PathSource, files: NextFiles) -> Comparison:
        return compare_files(
            self.check,
            files,
            volume=source.volume,
            has_volume=source.path in self.deployed.volumes,
            image=source.deployed.image,
            policy=source.policy,
        )

    def _add_delivery(self, source: PathSource, files: NextFiles, combined_digest: str) -> str:
        uploaded = self._image_name(source, files.digest)
        image = self._image_name(source, combined_digest or files.digest)
        combination = {"tag": _tag(image), "deployed": _tag(source.deployed.image), "uploaded": _tag(uploaded)}
        delivery = FileDelivery(
            path=source.path,
            location=source.location,
            listing=files.listing,
            manifest=files.manifest,
            tag=_tag(uploaded),
            combination=combination if combined_digest else {},
            deployed_image=source.deployed.image,
            is_changed=image != source.deployed.image,
            needs_upload=not self.is_stored(image),
        )
        self.deliveries.append(delivery)
        return image

    def _has_deployed_files(self, source: PathSource) -> bool:
        """A path can be deployed without files, because it was missing or empty, or held `content: data`."""
        image = source.deployed.image
        if not image:  # after `shoal down`, only the volume remains
            return source.path in self.deployed.volumes and source.path not in self.deployed.contents()
        roots = (EMPTY_DIRECTORY._replace(mode=mode) for mode in _USUAL_DIRECTORY_MODES)
        empty = (listing_digest(with_mount_points({CONTENT_NAME: root}, source.nested)) for root in roots)
        return source.deployed.policy != DATA and not image.endswith(tuple(empty))

    def is_stored(self, image: str) -> bool:
        return bool(image) and _tag(image) in self.deployed.tags

    def _image_name(self, source: PathSource, digest: str) -> str:
        if not self.registry:
            message = f"cannot send {display_path(source.path)}, because the registry is disabled on this node"
            raise ComposeError(source.where, f"{message}: start the daemon with --registry localhost:5000")
        name = re.sub(r"[^a-zA-Z0-9_.]+", "-", source.path)[-_MAX_TAG_NAME_LENGTH:].lstrip(".-") or "project"
        return f"{self.registry}/{files_repository(self.stack)}:{name}-{digest}"


def _tag(image: str) -> str:
    return image.rpartition(":")[2]
