"""Chooses the env file of a project that `shoal env import` stores values for."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import stack_api_path
from cli.compose.diagnostics import reporting_compose_errors
from cli.compose.env_import import print_import_note
from cli.compose.find import ComposeProjectOptions, ProjectLoader
from common.compose.variables import StoredVariables
from common.composefile.env_files import EnvFile, find_env_files
from common.composefile.env_import.target import ImportTarget, build_import_target, match_file_name, resolve_named_file
from common.errors import InvalidArgument
from common.fs.local_files import to_posix_path

if TYPE_CHECKING:
    from common.responses.stacks import StackSummaryJson


@reporting_compose_errors()
def find_import_target(
    client: DaemonClient, stack: str, stored: StoredVariables, path: str, named: str
) -> ImportTarget:
    """Return the file that --as has `named`, or else the one at `path` or with its name. Raises CliError."""
    by_service = _list_project_env_files(stack, stored)
    listed = [file for files in by_service.values() for file in files]
    name = next((file.name for file in listed if file.path == os.path.abspath(path)), "")
    listed_names = {file.name for file in listed}
    if named:
        name = resolve_named_file(to_posix_path(named), listed_names, print_import_note)
    elif not name:
        name = match_file_name(to_posix_path(path), listed_names | _list_deployed_env_files(client, stack), stored)
    is_raw = any(file.is_raw for file in listed if file.name == name)
    names_by_service = {service: [file.name for file in files] for service, files in by_service.items()}
    return build_import_target(name, names_by_service, is_raw=is_raw)


def _list_project_env_files(stack: str, stored: StoredVariables) -> dict[str, list[EnvFile]]:
    """The project is not interpolated, because it may require the variables that are being imported."""
    with suppress(CliError, InvalidArgument):  # the command also works outside a checkout
        compose = ProjectLoader(ComposeProjectOptions(name=stack)).with_stored(stored).read_uninterpolated()
        return {service: [*find_env_files(service, compose)] for service in compose["services"]}
    return {}


def _list_deployed_env_files(client: DaemonClient, stack: str) -> set[str]:
    """Return the env files of the last deploy's services, without those that it read for interpolation."""
    try:
        summary: StackSummaryJson = client.get(stack_api_path(stack), summary=1)
        origin = summary.get("Origin") or {}
    except ApiError as error:
        if error.status != 404:
            raise
        return set()
    return {*(origin.get("EnvFiles") or ())} - {*origin.get("Files", ())}
