"""Digests the code of a service that runs a published image. Only a change to that code replaces the image with a build.

Code is the Dockerfile and the files that it uses. Build settings, Git's metadata, and compose, env, secret and config files are not.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Collection, Iterator, Mapping
from fnmatch import fnmatchcase

from cli.api.errors import CliError
from cli.build.directory import BuildContextDirectory
from cli.build.dockerfile_scan import WHOLE_CONTEXT
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.find import ComposeProject
from cli.stack.build_config import ServiceImageBuild
from cli.stack.checkout_digest import describe_entry, select_entries
from common.compose.build_contexts import is_local_build_context
from common.composefile.contents import SECTIONS
from common.composefile.env_files import find_env_files

# These also match the files of other environments, which this command does not read.
_SETTINGS_NAMES = ("*.env", ".env.*", "compose.*ml", "docker-compose.*ml")


def digest_code(project: ComposeProject, builds: Mapping[str, ServiceImageBuild], name: str) -> str:
    """Return the digest, or "" if a file cannot be read. Raises CliError for an invalid compose file."""
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
        settings = {*map(os.path.realpath, _list_settings_files(project))}
    try:
        parts = [*_describe_build(builds, name, settings)]
    except (CliError, OSError):
        return ""
    return hashlib.sha256(ascii(parts).encode()).hexdigest()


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
    """Omit directories, because a clone lacks those that hold only untracked settings."""
    entries = [*directory.walk(lambda name: os.path.basename(name) != ".git")] if patterns else []
    for path, name in select_entries(entries, patterns):
        has_settings_name = any(fnmatchcase(os.path.basename(name), pattern) for pattern in _SETTINGS_NAMES)
        is_directory = os.path.isdir(path) and not os.path.islink(path)
        if not (has_settings_name or is_directory or os.path.realpath(path) in settings):
            yield name, describe_entry(path)
