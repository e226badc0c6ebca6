"""Opens additional named build contexts, which COPY --from=NAME and FROM NAME refer to.

Directories are sent inside the main context's archive.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import ExitStack
from typing import NamedTuple

from cli.api.errors import CliError
from cli.build.context import clone_git_context
from cli.build.directory import BuildContextDirectory
from common.fs.gitsource import is_download_url

IMAGE_CONTEXT_PREFIX = "docker-image://"


class NamedBuildContexts(NamedTuple):
    """Holds a build's additional contexts. `locations` is keyed by context name, `directories` by archive path."""

    locations: dict[str, str]
    directories: dict[str, BuildContextDirectory]


def parse_named_context(text: str) -> tuple[str, str]:
    """Parse "shared=../shared" into (name, location). Raises ValueError."""
    name, _, location = text.partition("=")
    if not name or not location:
        raise ValueError(
            f"invalid build context {text!r}: expected NAME=LOCATION, where LOCATION is a directory, a git "
            f"repository or {IMAGE_CONTEXT_PREFIX}IMAGE"
        )
    return name, location


def open_named_contexts(contexts: Mapping[str, str], stack: ExitStack) -> NamedBuildContexts:
    """Open the named contexts. `stack` owns the resources needed while the archive is read. Raises CliError."""
    locations, directories = dict[str, str](), dict[str, BuildContextDirectory]()
    nonce = os.urandom(8).hex()
    for index, (name, location) in enumerate(contexts.items()):
        if location.startswith(IMAGE_CONTEXT_PREFIX):
            locations[name] = location
        elif os.path.isdir(location) or (checkout := clone_git_context(location, stack)):
            prefix = f".context.{nonce}.{index}"
            directories[prefix] = BuildContextDirectory(location if os.path.isdir(location) else str(checkout), None)
            locations[name] = f"folder:{prefix}"
        elif is_download_url(location):
            locations[name] = location
        else:
            raise CliError(
                f"build context {name} not found at {location!r}: expected a directory, a git repository, the URL "
                f"of an archive, or {IMAGE_CONTEXT_PREFIX}IMAGE"
            )
    return NamedBuildContexts(locations, directories)
