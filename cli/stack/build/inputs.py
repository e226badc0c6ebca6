"""Records what a service's image was built from, so that `plan` and `up` recognize an unchanged image without a build.

A record is "SCOPE:DIGEST". It digests the same scan that the build uploaded, so an edit during a deploy counts as a change. An image
that was not built from such a scan has a checkout digest instead (checkout_digest.py), which never justifies skipping a build.

A files record has the same form, but omits what a commit of the same files changes: Git's metadata, and the commit's ID in a setting.
"""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Iterable, Mapping
from contextlib import suppress
from enum import StrEnum
from functools import cached_property

from cli.api.errors import CliError
from cli.build.context_tree import IMPLIED_DIRECTORY_MODE, ContextTree, scan_contexts
from cli.build.directory import BuildContextDirectory
from cli.build.dockerfile_scan import WHOLE_CONTEXT
from cli.build.named_contexts import IMAGE_CONTEXT_PREFIX
from cli.build.unfetched import find_unfetched_files
from cli.compose.find import ComposeProject
from cli.stack.build.checkout_digest import digest_build_inputs
from cli.stack.build.config import ServiceImageBuild
from common.compose.build_contexts import SERVICE_PREFIX, is_local_build_context
from common.compose.variables import COMMIT_VARIABLE
from common.fs.file_tree import TreeEntry
from common.projectfiles.unfetched import UnfetchedFiles

_IMAGE_SETTINGS = ("target", "labels", "buildargs", "platform", "networkmode", "extrahosts", "t")


class ContextScope(StrEnum):
    USED = "used"  # the files that the Dockerfile names
    WHOLE = "whole"  # needed if a base image has ONBUILD triggers


class BuildInputs:
    """Scans the contexts of one deploy's builds, each at most once."""

    def __init__(self, project: ComposeProject, builds: Mapping[str, ServiceImageBuild]) -> None:
        self._project = project
        self._services = project.compose["services"]
        self._builds = builds
        self._trees: dict[tuple[object, ...], ContextTree] = {}
        self._digests: dict[tuple[str, ContextScope, bool], str] = {}
        self.commit = project.compose.variables.layers.git.get(COMMIT_VARIABLE, "")
        self.uploaded_scopes: dict[str, ContextScope | None] = {}  # by service; None for an archive

    def with_builds(self, builds: Mapping[str, ServiceImageBuild]) -> BuildInputs:
        """Return the inputs of the same scanned files with other build settings."""
        other = BuildInputs(self._project, builds)
        other._trees = self._trees
        other.uploaded_scopes = self.uploaded_scopes
        return other

    def scan(self, name: str, scope: ContextScope) -> ContextTree | None:
        """Return the files of a service's build, or None if its context is not a directory. Raises CliError."""
        build = self._builds[name]
        sources = build.sources
        if not os.path.isdir(sources.location):
            return None

        key = (sources.location, sources.dockerfile, sources.inline_dockerfile, scope, *sources.contexts.items())
        if key not in self._trees:
            directory = BuildContextDirectory(sources.location, sources.dockerfile, sources.inline_dockerfile)
            references = build.scan_dockerfile()
            is_understood = bool(references.images)
            paths = references.paths if is_understood and scope is ContextScope.USED else [WHOLE_CONTEXT]
            self._trees[key] = scan_contexts(directory, sources.contexts, paths)
        return self._trees[key]

    def find_unfetched(self, names: Iterable[str]) -> dict[str, UnfetchedFiles]:
        """Return the submodules and Git LFS files that these services' builds would lack."""
        unfetched = {}
        for name in names:
            sources = self._builds[name].sources
            with suppress(CliError):  # the build reports it
                if tree := self.scan(name, ContextScope.USED):
                    unfetched[name] = find_unfetched_files(tree, sources.location, sources.contexts)
        return unfetched

    def create_record(self, name: str) -> str:
        return self._compute_record(name, self.uploaded_scopes.get(name))

    def matches(self, name: str, record: str) -> bool:
        return record == self._compute_record(name, _parse_scope(record))

    def create_files_record(self, name: str) -> str:
        return self._compute_record(name, self.uploaded_scopes.get(name) or ContextScope.USED, omits_git=True)

    def matches_files(self, name: str, record: str) -> bool:
        return record == self._compute_record(name, _parse_scope(record), omits_git=True)

    def determines_image(self, name: str, record: str) -> bool:
        """Return whether the record covers everything that the build would check for changes, apart from base images."""
        build = self._builds[name]
        if _parse_scope(record) is None or build.query.get("nocache") or build.query.get("pull"):
            return False
        if build.may_download():
            return False
        return all(
            location.startswith((SERVICE_PREFIX, IMAGE_CONTEXT_PREFIX)) or is_local_build_context(location)
            for location in build.sources.contexts.values()
        )

    @cached_property
    def _checkout_digests(self) -> dict[str, str]:
        return digest_build_inputs(self._builds)

    def _compute_record(self, name: str, scope: ContextScope | None, *, omits_git: bool = False) -> str:
        if scope is None:
            return self._checkout_digests[name]
        key = (name, scope, omits_git)
        try:
            if key not in self._digests:
                self._digests[key] = self._digest_build(name, scope, omits_git=omits_git)
        except CliError:
            return ""  # the build reports the unreadable file
        return f"{scope}:{self._digests[key]}"

    def _digest_build(self, name: str, scope: ContextScope, *, omits_git: bool) -> str:
        build = self._builds[name]
        parts: list[object] = [build.query.get(key) for key in _IMAGE_SETTINGS]
        if omits_git:
            parts = [ascii(parts).replace(self.commit, "")]

        locations = dict(build.sources.contexts)
        if tree := self.scan(name, scope):
            entries = (entry for entry in tree.files.entries if not (omits_git and _is_git_metadata(entry)))
            parts += [tree.dockerfile, *(_describe_entry(entry, tree) for entry in entries)]
            locations |= tree.locations
        else:
            parts += [build.sources.location, build.sources.dockerfile, build.sources.inline_dockerfile]

        for context, service in build.services_used_as_contexts.items():
            if service in self._builds:
                locations[context] = self._digest_build(service, ContextScope.USED, omits_git=omits_git)
            else:
                locations[context] = str(self._services[service]["image"])
        parts += sorted(locations.items())
        return hashlib.sha256(ascii(parts).encode()).hexdigest()


def _parse_scope(record: str) -> ContextScope | None:
    return next((scope for scope in ContextScope if record.startswith(f"{scope}:")), None)


def _is_git_metadata(entry: TreeEntry) -> bool:
    return ".git" in entry.name.split("/")


def _describe_entry(entry: TreeEntry, tree: ContextTree) -> tuple[object, ...]:
    """Omit what differs between checkouts: times, a symlink's permissions, and the bit in which the usual umasks differ."""
    mode = stat.S_IFLNK if stat.S_ISLNK(entry.mode) else entry.mode & ~stat.S_IWGRP
    if entry.name in tree.excluded_parents:
        mode = IMPLIED_DIRECTORY_MODE  # as 0.6.0 recorded it, so that an upgrade rebuilds nothing
    return entry.name, mode, entry.digest, entry.link
