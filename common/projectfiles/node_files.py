"""Compares a checkout with the files of a Docker Compose project on a node, for an import."""

from __future__ import annotations

from collections.abc import Sequence

from common.projectfiles.listing import Listing, as_valid_unicode, relative_name
from common.text.name_lists import format_name_list

_MAX_LISTED_FILES = 5


def describe_missing_files(source: str, files: Listing, checkout: Listing) -> str:
    """Return "" if the checkout has the `files` of the node's path, which are often certificates or production settings."""
    names = [name for name, entry in files.items() if name not in checkout or checkout[name].content != entry.content]
    if not names:
        return ""
    return (
        f"your checkout lacks the node's version of {format_files(source, names)}: copy it into the project, or "
        f"mount {source} by its absolute path"
    )


def format_files(directory: str, names: Sequence[str]) -> str:
    paths = sorted(as_valid_unicode(f"{directory}/{relative_name(name)}").removesuffix("/") for name in names)
    return format_name_list(paths, _MAX_LISTED_FILES)
