"""Computes the digest of a service's build inputs in the format of 0.2.0, which must not change.

It is recorded for published images and for builds from an archive. A different digest means that the code has changed, but an equal
one does not prove the opposite: it omits most permissions, and the files that ONBUILD triggers read. See inputs.py.
"""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Collection, Mapping

from cli.api.errors import CliError
from cli.build.directory import BuildContextDirectory
from cli.build.dockerfile_scan import WHOLE_CONTEXT
from cli.stack.build.config import ServiceImageBuild
from common.compose.build_contexts import is_local_build_context
from common.errors import InvalidArgument
from common.fs.dockerignore import IgnoreMatcher
from common.fs.local_files import open_scanned_file

_IMAGE_SETTINGS = ("target", "labels", "buildargs", "platform")  # the other parameters only control how a build runs


def digest_build_inputs(builds: Mapping[str, ServiceImageBuild]) -> dict[str, str]:
    """Return the digest of each build's settings and files, by service. `builds` must list dependencies first.

    Modification times and the project's location do not count, so every checkout has the same digest. It is "" if the files cannot
    be read, which the build then reports.
    """
    digests: dict[str, str] = {}
    for name, build in builds.items():
        twin = next((other for other in digests if builds[other] == build), None)
        if twin is not None:
            digests[name] = digests[twin]
            continue
        try:
            digests[name] = _digest_build(build, digests)
        except (CliError, OSError):
            digests[name] = ""
    return digests


def _digest_build(build: ServiceImageBuild, digests: Mapping[str, str]) -> str:
    sources = build.sources
    parts: list[object] = [build.query.get(key) for key in _IMAGE_SETTINGS]
    if is_local_build_context(sources.location):
        directory = BuildContextDirectory(sources.location, sources.dockerfile, sources.inline_dockerfile)
        parts += [directory.read_dockerfile(), _digest_files(directory, build.scan_dockerfile().paths)]
    else:
        parts += [sources.location, sources.dockerfile, sources.inline_dockerfile]

    services = build.services_used_as_contexts
    for name, location in sorted(sources.contexts.items()):
        if name in services:
            parts += [name, digests.get(services[name], location)]
        elif is_local_build_context(location):
            parts += [name, _digest_files(BuildContextDirectory(location, None), [WHOLE_CONTEXT])]
        else:
            parts += [name, location]
    return hashlib.sha256(ascii(parts).encode()).hexdigest()


def _digest_files(directory: BuildContextDirectory, patterns: Collection[str]) -> str:
    """Digest the entries of the context that match the patterns, or lie below a match."""
    entries = [*directory.walk()] if patterns else []
    digest = hashlib.sha256()
    for path, name in select_entries(entries, patterns):
        digest.update(ascii((name, describe_entry(path))).encode())
    return digest.hexdigest()


def select_entries(entries: list[tuple[str, str]], patterns: Collection[str]) -> list[tuple[str, str]]:
    if WHOLE_CONTEXT in patterns or any(pattern.startswith("!") for pattern in patterns):
        return entries
    try:
        matches = IgnoreMatcher(patterns).excludes  # sources have the same wildcards as .dockerignore
    except InvalidArgument:
        return entries

    # COPY follows a link in its source path, to any file of the context.
    for path, name in entries:
        is_in_source = any(pattern == name or pattern.startswith(f"{name}/") for pattern in patterns)
        if (is_in_source or matches(name)) and os.path.islink(path):
            return entries
    return [(path, name) for path, name in entries if matches(name)]


def describe_entry(path: str) -> str:
    mode = os.lstat(path).st_mode
    if stat.S_ISLNK(mode):
        return f"link {os.readlink(path)}"
    if not stat.S_ISREG(mode):
        return f"type {stat.S_IFMT(mode)}"
    with open(path, "rb", buffering=0, opener=open_scanned_file) as file:
        content = hashlib.file_digest(file, "sha256").hexdigest()
    return f"executable {content}" if mode & stat.S_IXUSR else content  # other permissions depend on the umask
