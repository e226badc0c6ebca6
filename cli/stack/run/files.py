"""Copies this machine's files into the container of a one-off command before it starts, and its changes back after it exits."""

from __future__ import annotations

import os
import posixpath
import stat
import tarfile
import time
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.copy.pack import pack_members
from cli.copy.paths import CopyDestination, CopyPath
from cli.copy.remote import download_archive, upload_archive
from cli.copy.unpack import extract_tar
from cli.escape import echo
from cli.show.status_area import StatusLines
from common.reasons import ErrorCode
from common.text.sizes import format_binary_size

PROGRESS_INTERVAL = 2.0  # seconds


class CopiedPath(NamedTuple):
    """Describes a local file or directory that appears at `target` in the container, except for the relative paths in `excluded`."""

    source: str
    target: str
    is_directory: bool
    is_writable: bool
    excluded: frozenset[str] = frozenset()

    def excludes(self, relative: str) -> bool:
        return any(f"{relative}/".startswith(f"{excluded}/") for excluded in self.excluded)


class OneOffFiles:
    """Transfers the copied paths of one command."""

    def __init__(self, client: DaemonClient, paths: Sequence[CopiedPath]) -> None:
        """List the local files, and create a missing directory as Docker does. Raises CliError if one cannot be read."""
        self._client = client
        self._listings = {path: _list_files(path) for path in paths}

    def upload(self, container: str) -> None:
        """Raises CliError."""
        for path, listing in self._listings.items():
            source = os.path.realpath(path.source)
            if path.is_directory:
                directory = path.target
                members = [(os.path.join(source, name), name or ".") for name in listing]
            else:
                directory = "/"
                members = [(source, path.target.lstrip("/"))]
            archive = _with_progress(pack_members(members), f"Sending {path.source}")
            upload_archive(self._client, container, directory, archive, owners=True)
        self._wait_for_distinct_mtimes()

    def _wait_for_distinct_mtimes(self) -> None:
        """Wait for the next second if a file was modified in this one. Archives store whole seconds, which would hide a change."""
        now = time.time()
        listings = (listing for path, listing in self._listings.items() if path.is_writable)
        files = (status for listing in listings for status in listing.values() if stat.S_ISREG(status.st_mode))
        if any(int(status.st_mtime) == int(now) for status in files):
            time.sleep(1 - now % 1)

    def download(self, container: str) -> None:
        """Write the files that the command created or changed. Never deletes a local file. Raises CliError."""
        for path, listing in self._listings.items():
            if not path.is_writable:
                continue
            try:
                deleted = self._download_changes(container, path, listing)
            except CliError as error:
                raise CliError(
                    f"the command has run, but its files did not reach {path.source}: {error.message}. They are kept for a day: "
                    f"run `shoal cp {container[:12]}:{path.target} DESTINATION`"
                ) from None
            if deleted:
                example = os.path.join(path.source, min(deleted)) if path.is_directory else path.source
                others = f" and {len(deleted) - 1} more" if len(deleted) > 1 else ""
                echo(
                    f"WARNING: the command deleted its copy of {example}{others}; nothing was deleted on this machine",
                    err=True,
                )

    def _download_changes(self, container: str, path: CopiedPath, listing: dict[str, os.stat_result]) -> set[str]:
        """Return the relative paths of the uploaded files that the container no longer has."""
        deleted = set(listing)

        def is_changed(member: tarfile.TarInfo) -> bool:
            relative = posixpath.normpath(member.name).partition("/")[2]
            deleted.discard(relative)
            if path.excludes(relative):
                return False
            return relative not in listing or _differs(member, listing[relative])

        source = os.path.realpath(path.source)
        destination = CopyDestination(source, "") if path.is_directory else CopyDestination(*os.path.split(source))
        try:
            response, _ = download_archive(self._client, CopyPath(container, path.target), sparse=True)
        except ApiError as error:
            if error.status == 404 and not path.is_directory and error.code != ErrorCode.NO_SUCH_CONTAINER:
                return deleted
            raise
        with response:
            extract_tar(_with_progress(response.chunks(), f"Receiving {path.source}"), destination, select=is_changed)
        return deleted


def _differs(member: tarfile.TarInfo, uploaded: os.stat_result) -> bool:
    if member.isdir():
        return not stat.S_ISDIR(uploaded.st_mode)
    if member.isreg() and member.size != uploaded.st_size:
        return True
    return int(member.mtime) != int(uploaded.st_mtime)


def _list_files(path: CopiedPath) -> dict[str, os.stat_result]:
    """Return the status of each file by its relative path, parents first. The root is ""."""
    try:
        if not path.is_directory:
            return {"": os.stat(path.source)}
        os.makedirs(path.source, exist_ok=True)
        if path.is_writable and not os.access(path.source, os.W_OK):
            raise CliError(
                f"cannot copy the command's files back to {path.source}: make it writable, or mount it with :ro"
            )
        return {"": os.stat(path.source), **dict(_scan(path, ""))}
    except OSError as error:
        raise CliError(f"cannot read {error.filename or path.source}: {error.strerror or error}") from None


def _scan(path: CopiedPath, directory: str) -> Iterator[tuple[str, os.stat_result]]:
    for name in sorted(os.listdir(os.path.join(path.source, directory))):
        relative = posixpath.join(directory, name)
        if path.excludes(relative):
            continue
        status = os.lstat(os.path.join(path.source, relative))
        if stat.S_ISDIR(status.st_mode):
            yield relative, status
            yield from _scan(path, relative)
        elif stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode):
            yield relative, status


def _with_progress(chunks: Iterable[bytes], title: str) -> Iterator[bytes]:
    """Pass the chunks on, and show their total size if that takes long."""
    size = 0
    shown_at = time.monotonic()
    with StatusLines([title]) as lines:
        for chunk in chunks:
            yield chunk
            size += len(chunk)
            if time.monotonic() - shown_at > PROGRESS_INTERVAL:
                lines.set_status(title, format_binary_size(size))
                shown_at = time.monotonic()
