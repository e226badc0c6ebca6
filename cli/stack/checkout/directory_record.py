"""Records the stacks that a directory has named, so that a deploy can notice that it was renamed.

A directory keeps its inode when it is renamed. A copy or a clone has another inode and, as in Docker Compose, its own data.
"""

from __future__ import annotations

import json
import os
from contextlib import suppress
from pathlib import Path

from cli.compose.find import ComposeProject
from cli.contexts import config_dir
from common.composefile.project_paths import find_project_paths


def list_paths_named_by_directory(project: ComposeProject) -> list[str]:
    """Return the writable paths, if the directory names the stack that holds their data. Raises ComposeError."""
    return [*find_project_paths(project.compose).writable] if project.is_named_after_directory else []


def read_former_directories(directory: str) -> dict[str, str]:
    """Return the directory's former paths by stack."""
    try:
        return {stack: str(path) for stack, path in json.loads(_record_path(directory).read_text()).items()}
    except (OSError, ValueError, AttributeError):
        return {}


def record_directory(project: ComposeProject) -> None:
    if not list_paths_named_by_directory(project):
        return
    directory = project.compose.directory
    known = read_former_directories(directory)
    if known.get(project.name) == directory:
        return
    with suppress(OSError):  # a CI job may have no writable home directory
        record = _record_path(directory)
        record.parent.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        record.parent.mkdir(exist_ok=True)
        record.write_text(json.dumps(known | {project.name: directory}))


def _record_path(directory: str) -> Path:
    return Path(config_dir(), "directories", str(os.stat(directory).st_ino))
