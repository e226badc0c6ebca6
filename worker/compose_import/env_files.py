"""Reads the env files with which Compose runs a project on this node."""

from __future__ import annotations

import os
from collections.abc import Iterable

from common.errors import Conflict
from common.fs.textfiles import read_text
from common.model.compose_import import FoundComposeProject
from common.protocol.compose_import_api import ProjectEnvFiles


def read_env_files(project: FoundComposeProject, service_files: Iterable[str]) -> ProjectEnvFiles:
    """Blocking. `service_files` are relative to the project's directory. Raises Conflict if a file is unreadable."""
    return ProjectEnvFiles(
        project=_read_existing(project.directory, project.env_files or [".env"]),
        services=_read_existing(project.directory, service_files),
    )


def _read_existing(directory: str, names: Iterable[str]) -> dict[str, str]:
    texts = {}
    for name in names:
        path = os.path.join(directory, name)
        if os.path.isfile(path):
            try:
                texts[name] = read_text(path)
            except (OSError, ValueError) as error:
                raise Conflict(f"cannot read the project's env file {path}: {error}") from None
    return texts
