"""Stops a deploy that would start an empty stack because the project's directory, which names the stack, was renamed.

A directory keeps its inode when it is renamed, so the client records the stacks that each inode has named. A copy or a clone has another
inode and, as in Docker Compose, its own data.
"""

from __future__ import annotations

import json
import os
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from cli.api.errors import ApiError, CliError
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE
from cli.compose.find import ComposeProject
from cli.contexts import config_dir
from cli.stack.deployed.node import DeployTargetNode
from common.project_paths import display_path
from common.projectfiles.layout import nearest_ancestor


def check_directory_not_renamed(node: DeployTargetNode, project: ComposeProject, writable: Collection[str]) -> None:
    """Raise CliError if the data of the `writable` paths is in the stack of the directory's former name. Otherwise record this one."""
    directory = project.compose.directory
    if not (project.keep_orphans and writable):
        return
    record = Path(config_dir(), "directories", str(os.stat(directory).st_ino))
    known = _read_record(record)

    if not node.deployed_paths(project.name).volumes:
        for stack, former in known.items():
            is_renamed = not os.path.exists(former) or os.path.samefile(former, directory)
            if is_renamed and (paths := _find_paths_with_data(node, stack, writable)):
                raise CliError(
                    f"stack {project.name} would start without the data of {', '.join(paths)}, which is in stack {stack} "
                    f"because this directory was {former}. To keep the data, add `name: {stack}` at the top level. "
                    f"To start a second stack without it, pass `-p {project.name}` once",
                    EXIT_INVALID_COMPOSE,
                )

    if known.get(project.name) != directory:
        with suppress(OSError):  # a CI job may have no writable home directory
            record.parent.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            record.parent.mkdir(exist_ok=True)
            record.write_text(json.dumps(known | {project.name: directory}))


def _read_record(record: Path) -> dict[str, str]:
    """Return the directory's former paths by stack."""
    try:
        return {stack: str(path) for stack, path in json.loads(record.read_text()).items()}
    except (OSError, ValueError, AttributeError):
        return {}


def _find_paths_with_data(node: DeployTargetNode, stack: str, writable: Collection[str]) -> list[str]:
    try:
        volumes = node.deployed_paths(stack).volumes
    except ApiError as error:
        if error.status != 403:  # on this cluster, the name may be another team's
            raise
        return []
    return sorted(display_path(path) for path in writable if nearest_ancestor(path, volumes))
