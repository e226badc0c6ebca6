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
from cli.build.directory import ContextDirectory
from common.fs.gitsource import is_download_url

IMAGE_CONTEXT_PREFIX = "docker-image://"


class NamedContexts(NamedTuple):
    """Holds a build's additional contexts.

    `told` maps each name to the location sent to the daemon. `folders` holds the local directories, keyed by their path in the
    archive.
    """

    told: dict[str, str]
    folders: dict[str, ContextDirectory]


def parse_named_context(text: str) -> tuple[str, str]:
    """Parse "shared=../shared" into (name, location). Raises ValueError."""
    name, _, place = text.partition("=")
    if not name or not place:
        raise ValueError(
            f"invalid build context {text!r}: write NAME=PLACE, with a folder, a git repository or {IMAGE_CONTEXT_PREFIX}NAME"
        )
    return name, place


def open_named_contexts(given: Mapping[str, str], stack: ExitStack) -> NamedContexts:
    """Open the named contexts. `stack` owns the resources needed while the archive is read. Raises CliError."""
    told, folders = dict[str, str](), dict[str, ContextDirectory]()
    mark = os.urandom(8).hex()
    for number, (name, place) in enumerate(given.items()):
        if place.startswith(IMAGE_CONTEXT_PREFIX):
            told[name] = place
        elif os.path.isdir(place) or (top := clone_git_context(place, stack)):
            folder = f".context.{mark}.{number}"
            folders[folder] = ContextDirectory(place if os.path.isdir(place) else str(top), None)
            told[name] = f"folder:{folder}"
        elif is_download_url(place):
            told[name] = place
        else:
            raise CliError(
                f"the build context {name} at {place!r} is not there: name a folder, a git repository, the http address of an archive, or "
                f"{IMAGE_CONTEXT_PREFIX}NAME"
            )
    return NamedContexts(told, folders)
