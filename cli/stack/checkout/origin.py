"""Describes the files that a project was read from, so that the next deploy can notice those that it lacks."""

from __future__ import annotations

from typing import Any

from cli.compose.find import ComposeProject
from common.composefile.env_files import read_env_files


def describe_origin(project: ComposeProject) -> dict[str, Any]:
    """Return the JSON form of a ProjectOrigin. Raises ComposeError."""
    compose = project.compose
    relative_name = project.files.relative_name
    names = {relative_name(path): {*provided} for path, provided in compose.variables.files.items()}
    for service in compose["services"]:
        for file, values in read_env_files(service, compose):
            if file.is_read or file.is_imported:
                names.setdefault(relative_name(file.path), set()).update(file.stored if file.is_imported else values)

    return {
        **project.files.as_origin(),
        "Named": bool(project.files_source),
        "EnvFiles": {file: " ".join(sorted(provided)) for file, provided in names.items()},
    }
