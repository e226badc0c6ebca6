"""Reads the variables with which `shoal up`, the dashboard and followed stacks load a project."""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from common.compose.values import as_bool
from common.compose.variables import StoredVariables, VariableLayers, project_variables, variables_of_file
from common.composefile.dotenv import parse_dotenv
from common.composefile.interpolate import UnsetCallback, ignore_unset_variable
from common.composefile.reader import ProjectFileReader
from common.fs.local_files import to_posix_path


class ProjectVariables(NamedTuple):
    """Holds a project's variables. `files` maps the path of each env file that was read to the names that it gives a value."""

    layers: VariableLayers = VariableLayers()
    files: Mapping[str, Collection[str]] = {}
    stored: StoredVariables = StoredVariables()
    included: Mapping[str, Mapping[str, str]] = {}  # the contents of the env files of included projects, by path
    recorded_files: Mapping[str, Mapping[str, dict[str, str] | None]] = {}  # see EditableRevision.env_files
    included_contents: Mapping[str, str] = {}  # see IncludeResolver.contents


def read_project_variables(
    reader: ProjectFileReader,
    directory: str,
    stored: StoredVariables,
    shell: Mapping[str, str],
    env_files: Sequence[str] = (),
    on_unset: UnsetCallback = ignore_unset_variable,
    *,
    allows_unresolved: bool = False,
) -> ProjectVariables:
    """Combine the stored and shell variables with `env_files`, or else with the directory's .env. Raises InvalidArgument."""
    shared = project_variables(stored.values)
    # A preview's stored variables outrank every file.
    has_overriding_files = bool(env_files) and not stored.preview_group
    outranking = shell if has_overriding_files else {**shared, **shell}
    values: dict[str, str] = {}
    files = {}
    for path in env_files or default_env_files(reader, directory, shell):
        file = env_file_name(path, directory)
        imported = variables_of_file(stored.values, file) if env_files else {}
        values |= imported
        if not (imported or stored.has_empty_file(file)) or reader.has_value_file(path):
            text = reader.read_text(path)
            own = parse_dotenv(
                text, path, outranking, {**shared, **values}, on_unset, allows_unresolved=allows_unresolved
            )
            files[path] = [name for name, value in own.items() if value]
            values |= own
        if stored.preview_group:
            values |= imported

    if has_overriding_files:
        return ProjectVariables(VariableLayers(stored=shared, env_files=values, shell=shell), files, stored)
    return ProjectVariables(VariableLayers(dotenv=values, stored=shared, shell=shell), files, stored)


def env_file_name(path: str, directory: str) -> str:
    """Return the name under which an env file is stored, which is the same in every checkout."""
    with suppress(ValueError):  # another drive on Windows
        path = os.path.relpath(path, directory)
    return to_posix_path(os.fsencode(path).decode(errors="replace"))


def default_env_files(reader: ProjectFileReader, directory: str, shell: Mapping[str, str]) -> list[str]:
    path = os.path.join(directory, ".env")
    is_disabled = as_bool(shell.get("COMPOSE_DISABLE_ENV_FILE"), "COMPOSE_DISABLE_ENV_FILE")
    return [path] if os.path.isfile(path) and not is_disabled and reader.has_value_file(path) else []
