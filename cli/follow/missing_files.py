"""Explains to the dashboard's form why a checkout has no project, and finds the files from which the user can make one."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cli.api.errors import CliError
from common.composefile.reader import read_limited_bytes

_MAX_DEPTH = 4  # directories below the root
_MAX_FOUND_FILES = 20
_SKIPPED_DIRECTORIES = (".git", "node_modules", "vendor")
_COMPOSE_FILE_NAME = re.compile(r"(.*compose.*|(docker-)?stack([.-].*)?)\.ya?ml")
_EXPOSED_PORT = re.compile(rb"^\s*EXPOSE\s+(\d{1,5})(?:/tcp)?(?:\s|$)", re.IGNORECASE | re.MULTILINE)


class MissingComposeFile(CliError):
    """Reports that the form's `field` selects no compose file."""

    def __init__(self, message: str, field: str) -> None:
        super().__init__(message)
        self.field = field


def describe_alternatives(root: Path) -> Iterator[dict[str, Any]]:
    """Yield the BuildEvents that list the checkout's compose files, or else a Dockerfile, preferably in the working directory."""
    paths = [*_walk_checkout(root)]
    compose_files = [path for path in paths if _COMPOSE_FILE_NAME.fullmatch(path.name)]
    for path in compose_files[:_MAX_FOUND_FILES]:
        yield {"FoundComposeFile": str(path.relative_to(root))}

    dockerfiles = [path for path in paths if path.name == "Dockerfile"]
    if dockerfiles and not compose_files:
        own = Path.cwd() / "Dockerfile"
        path = own if own in dockerfiles else dockerfiles[0]
        yield {"Dockerfile": {"Directory": str(path.parent.relative_to(root)), "Port": _read_exposed_port(path)}}


def _walk_checkout(root: Path) -> Iterator[Path]:
    """Yield the files whose paths COMPOSE_FILE can hold. Those of a directory come before those of its subdirectories."""
    for directory, subdirectories, names in os.walk(root):
        if len(Path(directory).relative_to(root).parts) == _MAX_DEPTH:
            subdirectories.clear()
        subdirectories[:] = sorted(name for name in subdirectories if _is_listable(name))
        paths = (Path(directory, name) for name in sorted(names) if _is_listable(name))
        yield from filter(os.path.isfile, paths)


def _is_listable(name: str) -> bool:
    return name not in _SKIPPED_DIRECTORIES and name.isprintable() and not re.search(r"[\\:;]", name)


def _read_exposed_port(dockerfile: Path) -> int:
    """Return the port of the last EXPOSE, which is most likely in the final stage, or 0."""
    try:
        ports = _EXPOSED_PORT.findall(read_limited_bytes(str(dockerfile)))
    except OSError:
        return 0
    return int(ports[-1]) if ports else 0
