"""Holds the options that decide which images a deploy builds. Importing it does not load the build client."""

from __future__ import annotations

from typing import NamedTuple


class BuildFlags(NamedTuple):
    """Holds the command's --build, --no-build and --pull. `verifies_unchanged` also builds the images that it keeps."""

    build: bool = False
    no_build: bool = False
    pull: str | None = None
    verifies_unchanged: bool = False
