"""Decides what a deploy sends for one project path."""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping
from typing import NamedTuple

from common.compose.errors import ComposeError
from common.limits import MAX_PROJECT_PATH_FILES, MAX_PROJECT_PATH_SIZE
from common.project_paths import (
    AUTOMATIC,
    CONFIG_FILE,
    CONTENT_NAME,
    DATA,
    DATA_PATH,
    FILES,
    SEED,
    display_path,
)
from common.projectfiles.deployed import DeployedContent
from common.projectfiles.listing import (
    DIRECTORY,
    EMPTY_DIRECTORY,
    EMPTY_FILE,
    TEXT,
    FileEntry,
    LimitExceeded,
    Listing,
    ScanLimits,
    ScannedPath,
    as_valid_unicode,
    has_files,
    relative_name,
    scan_path,
    with_mount_points,
)
from common.text.sizes import format_binary_size

MAX_CONFIG_FILE_SIZE = 1 << 20  # bytes; nodes check such a file for changes with every heartbeat
_MIN_CONFIG_FILE_SIZE = len("{}\r\n") + 1  # a shorter file is a placeholder for the application's data
_POLICY_DESCRIPTIONS = {
    DATA: "never send it",
    SEED: "copy it once, into a new volume",
    FILES: "deploy its files, even over the application's",
}


class PathSource(NamedTuple):
    """Describes a path to decide on. `location` is where it is on this machine, and `where` is its key in the compose file.

    `nested` maps the relative paths inside it that have their own volumes to their mount points. `unmounted` lists those that no
    service sees, which are neither sent nor deleted. `is_image_lost` means that the registry lacks the deployed image.
    """

    path: str
    location: str
    where: str
    policy: str
    nested: Mapping[str, FileEntry]
    deployed: DeployedContent
    volume: str
    cache_directory: str = ""
    unmounted: Collection[str] = ()
    is_image_lost: bool = False


class PathContent(NamedTuple):
    """Holds the decision. With a `listing`, those files are sent. Otherwise the path keeps `image`, which may be "" for no files.

    `kind` and `policy` are the values of the mount's labels. `reason` explains why existing content is not sent.
    """

    listing: Listing | None = None
    image: str = ""
    kind: str = DATA_PATH
    policy: str = ""
    reason: str = ""
    databases: Collection[str] = ()


def choose_read_only_content(source: PathSource) -> PathContent:
    """Return the content of a path that no service writes to. Blocking. Raises ComposeError."""
    if os.path.exists(source.location):
        listing = _scan(source, skip_databases=False).listing
    elif source.deployed.image:
        return PathContent(image=source.deployed.image, reason="does not exist here, and keeps its deployed files")
    else:
        listing = {CONTENT_NAME: EMPTY_DIRECTORY}  # as in Docker Compose
    return PathContent(listing=with_mount_points(listing, source.nested))


def choose_volume_content(source: PathSource) -> PathContent:
    """Return the content of a path that becomes a volume. Blocking. Raises ComposeError."""
    deployed = source.deployed
    unchanged = PathContent(image=deployed.image, kind=deployed.kind or DATA_PATH, policy=deployed.policy or AUTOMATIC)
    restores_image = source.is_image_lost and os.path.exists(source.location)  # no task starts without it
    if source.policy in (DATA, SEED) and source.policy == deployed.policy and not restores_image:
        return unchanged
    if source.policy == DATA:
        return PathContent(listing=_empty_file(source.location), policy=DATA)
    if not os.path.exists(source.location):
        return unchanged

    scanned = _scan(source, skip_databases=source.policy != SEED)
    if has_files(scanned.listing):
        return PathContent(
            listing=scanned.listing,
            kind=_path_kind(source, scanned.listing),
            policy=source.policy,
            reason=_describe_databases(scanned.databases),
            databases=scanned.databases,
        )
    if scanned.databases:
        reason = "holds a database, or is not readable, so its content is not sent"
        if source.deployed.image:
            return unchanged._replace(reason=reason)
        return PathContent(listing=_empty_file(source.location), policy=DATA, reason=reason)
    has_subdirectories = sum(entry.kind == DIRECTORY for entry in scanned.listing.values()) > 1
    if has_subdirectories or source.deployed.image:
        return PathContent(listing=scanned.listing, policy=source.policy)
    return unchanged


def choose_mount_point(location: str, deployed: DeployedContent) -> FileEntry:
    """Return what a path's volume is mounted on. A checkout may lack a file that is deployed."""
    was_file = deployed.kind == CONFIG_FILE or deployed.policy == DATA  # a directory of data has no labeled policy
    is_file = os.path.isfile(location) if os.path.exists(location) else was_file
    return EMPTY_FILE if is_file else EMPTY_DIRECTORY


def _empty_file(location: str) -> Listing | None:
    """Return a listing that makes the volume hold a file instead of a directory, if the project has a file."""
    if not os.path.isfile(location):
        return None
    return {CONTENT_NAME: EMPTY_FILE}


def _path_kind(source: PathSource, listing: Listing) -> str:
    return CONFIG_FILE if _is_config_entry(listing[CONTENT_NAME]) and source.policy != SEED else DATA_PATH


def is_config_file(location: str) -> bool:
    try:
        if not os.path.isfile(location) or os.path.getsize(location) > MAX_CONFIG_FILE_SIZE:
            return False
        return _is_config_entry(scan_path(location).listing[CONTENT_NAME])
    except OSError:
        return False


def _is_config_entry(entry: FileEntry) -> bool:
    return entry.kind == TEXT and _MIN_CONFIG_FILE_SIZE <= entry.size <= MAX_CONFIG_FILE_SIZE


def _describe_databases(names: Collection[str]) -> str:
    if not names:
        return ""
    listed = ", ".join(as_valid_unicode(relative_name(name)) for name in sorted(names))
    return f"is sent without its databases and unreadable directories: {listed}"


def _scan(source: PathSource, *, skip_databases: bool) -> ScannedPath:
    limits = ScanLimits(MAX_PROJECT_PATH_FILES, MAX_PROJECT_PATH_SIZE) if source.policy == AUTOMATIC else None
    try:
        scanned = scan_path(
            source.location,
            excluded=[*source.nested, *source.unmounted],
            skip_databases=skip_databases,
            limits=limits,
            cache_directory=source.cache_directory,
        )
    except LimitExceeded:
        problem = f"has more than {MAX_PROJECT_PATH_FILES:,} files or {format_binary_size(MAX_PROJECT_PATH_SIZE)}"
        choices = (DATA, SEED, FILES) if skip_databases else (FILES,)
        raise ambiguous_path_error(source.path, source.where, problem, choices) from None
    except OSError as error:
        problem = f"cannot be sent, because {error.filename} is not readable ({error.strerror})"
        if skip_databases:
            raise ambiguous_path_error(source.path, source.where, problem, (DATA,)) from None
        raise ComposeError(source.where, f"{display_path(source.path)} {problem}") from None
    if not scanned.listing and not scanned.databases:
        message = f"{display_path(source.path)} is a socket, a pipe or a device, and cannot be sent to the cluster"
        raise ComposeError(source.where, f"{message}: mount an absolute path on the nodes instead")
    return scanned


def ambiguous_path_error(path: str, where: str, problem: str, choices: Collection[str]) -> ComposeError:
    """Return an error that names the setting with which the user decides what is sent."""
    shown = display_path(path)
    options = ", or ".join(f"`{policy}` to {_POLICY_DESCRIPTIONS[policy]}" for policy in choices)
    setting = f"x-shoal: {{paths: {{{shown}: {{content: {next(iter(choices))}}}}}}}"
    return ComposeError(where, f"{shown} {problem}. At the top level, add `{setting}`: use {options}")
