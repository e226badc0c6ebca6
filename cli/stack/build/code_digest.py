"""Digests the code of a service that runs a published image. Only a change to that code replaces the image with a build.

Code is the Dockerfile and the files that it uses. Build settings, Git's metadata, mounted paths, and compose, env, secret and config
files are not.
"""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Collection, Iterator, Mapping
from fnmatch import fnmatchcase
from pathlib import Path

from cli.api.errors import CliError
from cli.build.directory import BuildContextDirectory
from cli.build.dockerfile_scan import WHOLE_CONTEXT
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.find import ComposeProject
from cli.stack.build.checkout_digest import describe_entry, select_entries
from cli.stack.build.config import ServiceImageBuild
from common.compose.build_contexts import is_local_build_context
from common.composefile.bind_mounts import project_bind_sources
from common.composefile.contents import SECTIONS
from common.composefile.env_files import find_env_files

# These also match the files of other environments, which this command does not read.
_SETTINGS_NAMES = ("*.env", ".env.*", "compose.*ml", "docker-compose.*ml")


def record_code(project: ComposeProject, builds: Mapping[str, ServiceImageBuild], name: str) -> str:
    """Return the digest and the project paths that it omits, or "" if a file cannot be read. Raises CliError."""
    settings = find_settings(project, name)
    digest = _digest_code(builds, name, settings)
    root = Path(project.compose.directory).resolve()
    omitted = sorted(path.relative_to(root).as_posix() for path in map(Path, settings) if path.is_relative_to(root))
    return json.dumps([digest, *omitted]) if digest else ""


def matches_code(project: ComposeProject, builds: Mapping[str, ServiceImageBuild], name: str, record: str) -> bool:
    """Return whether the code is the recorded one. Raises CliError."""
    digest, *omitted = json.loads(record)
    recorded = {os.path.realpath(os.path.join(project.compose.directory, path)) for path in omitted}

    # A file that has become a setting is either new, or part of the recorded digest.
    candidates = (recorded | find_settings(project, name), recorded)
    return any(_digest_code(builds, name, settings) == digest for settings in candidates)


def _digest_code(builds: Mapping[str, ServiceImageBuild], name: str, settings: Collection[str]) -> str:
    try:
        parts = [*_describe_build(builds, name, settings)]
    except (CliError, OSError):
        return ""
    return hashlib.sha256(ascii(parts).encode()).hexdigest()


def find_settings(project: ComposeProject, name: str) -> set[str]:
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
        paths = [*_list_settings_files(project), *_list_mounted_paths(project, name)]
    return {*map(os.path.realpath, paths)}


def _list_mounted_paths(project: ComposeProject, name: str) -> Iterator[str]:
    """Omit the directories of other services, because a proxy or a test runner can mount this service's code."""
    compose = project.compose
    for service in compose["services"]:
        paths = map(compose.resolve_path, project_bind_sources(service, compose))
        yield from (path for path in paths if service == name or os.path.isfile(path))


def _list_settings_files(project: ComposeProject) -> Iterator[str]:
    compose = project.compose
    yield from compose.files
    yield from compose.variables.files
    yield from project.options.env_files
    for service in compose["services"]:
        yield from (file.path for file in find_env_files(service, compose))
    for section in SECTIONS:
        entries = compose[section].values()
        yield from (compose.resolve_path(str(entry["file"])) for entry in entries if entry.get("file"))


def _describe_build(builds: Mapping[str, ServiceImageBuild], name: str, settings: Collection[str]) -> Iterator[object]:
    build = builds[name]
    sources = build.sources
    if is_local_build_context(sources.location):
        directory = BuildContextDirectory(sources.location, sources.dockerfile, sources.inline_dockerfile)
        yield directory.read_dockerfile()
        yield from _describe_files(directory, build.scan_dockerfile(expands_paths=True).paths, settings)
    else:
        yield sources.location, sources.dockerfile, sources.inline_dockerfile

    for context, location in sorted(sources.contexts.items()):
        base = build.services_used_as_contexts.get(context, "")
        if base in builds:
            yield from _describe_build(builds, base, settings)
        elif not base and is_local_build_context(location):
            yield from _describe_files(BuildContextDirectory(location, None), [WHOLE_CONTEXT], settings)


def _describe_files(
    directory: BuildContextDirectory, patterns: Collection[str], settings: Collection[str]
) -> Iterator[tuple[str, str]]:
    for path, name in list_code_files(directory, patterns, settings):
        yield name, describe_entry(path)


def list_code_files(
    directory: BuildContextDirectory, patterns: Collection[str], settings: Collection[str]
) -> Iterator[tuple[str, str]]:
    """Yield (path, name). Omit directories, because a clone lacks those that hold only untracked settings."""

    def can_be_code(name: str) -> bool:
        path = os.path.realpath(os.path.join(directory.root, name))
        return os.path.basename(name) != ".git" and path not in settings

    entries = [*directory.walk(can_be_code)] if patterns else []
    for path, name in select_entries(entries, patterns):
        has_settings_name = any(fnmatchcase(os.path.basename(name), pattern) for pattern in _SETTINGS_NAMES)
        is_directory = os.path.isdir(path) and not os.path.islink(path)
        if not (has_settings_name or is_directory):
            yield path, name
