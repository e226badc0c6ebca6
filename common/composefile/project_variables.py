"""Reads the variables with which `shoal up`, the dashboard and followed stacks load a project."""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from common.compose.values import as_bool
from common.compose.variables import VariableLayers
from common.composefile.dotenv import parse_dotenv
from common.composefile.interpolate import UnsetCallback, ignore_unset_variable
from common.composefile.reader import ProjectFileReader


class ProjectVariables(NamedTuple):
    """Holds a project's variables. `files` maps the path of each env file that was read to the names that it gives a value."""

    layers: VariableLayers = VariableLayers()
    files: Mapping[str, Collection[str]] = {}


def read_project_variables(
    reader: ProjectFileReader,
    directory: str,
    stored: Mapping[str, str],
    shell: Mapping[str, str],
    env_files: Sequence[str] = (),
    on_unset: UnsetCallback = ignore_unset_variable,
) -> ProjectVariables:
    """Combine the stored and shell variables with `env_files`, or else with the directory's .env. Raises InvalidArgument."""
    outranking = shell if env_files else {**stored, **shell}
    values: dict[str, str] = {}
    files = {}
    for path in env_files or default_env_files(directory, shell):
        own = parse_dotenv(reader.read_text(path), path, outranking, {**stored, **values}, on_unset)
        files[path] = [name for name, value in own.items() if value]
        values |= own

    if env_files:
        return ProjectVariables(VariableLayers(stored=stored, env_files=values, shell=shell), files)
    return ProjectVariables(VariableLayers(dotenv=values, stored=stored, shell=shell), files)


def default_env_files(directory: str, shell: Mapping[str, str]) -> list[str]:
    path = os.path.join(directory, ".env")
    is_disabled = as_bool(shell.get("COMPOSE_DISABLE_ENV_FILE"), "COMPOSE_DISABLE_ENV_FILE")
    return [path] if os.path.isfile(path) and not is_disabled else []
