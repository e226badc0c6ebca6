"""Chooses the env file of a project that `shoal env import` stores values for."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import stack_api_path
from cli.compose.find import ComposeProjectOptions, ProjectLoader
from cli.escape import echo
from common.compose.variables import DOTENV, StoredVariables, split_variable_key, variables_of_file
from common.composefile.env_files import EnvFile, find_env_files
from common.errors import InvalidArgument
from common.fs.local_files import to_posix_path

if TYPE_CHECKING:
    from common.responses.stacks import StackSummaryJson


class ImportTarget(NamedTuple):
    """Names an env file relative to the project directory. With an empty name, the values stand in for no file.

    `services` has the number of env files of each service that lists this one in the checkout.
    """

    name: str = ""
    is_raw: bool = False
    services: Mapping[str, int] = {}


def find_import_target(
    client: DaemonClient, stack: str, stored: StoredVariables, path: str, named: str
) -> ImportTarget:
    """Return the file that --as has `named`, or else the one at `path` or with its name. Raises CliError."""
    if stored.inherited is None:
        if named not in ("", DOTENV):
            raise CliError("a manager runs an older release that does not support --as: upgrade it first")
        return ImportTarget()

    by_service = _list_project_env_files(stack, stored)
    listed = [file for files in by_service.values() for file in files]
    name = next((file.name for file in listed if file.path == os.path.abspath(path)), "")
    if named:
        name = posixpath.normpath(to_posix_path(named))
        _warn_if_unlisted(name, {file.name for file in listed})
    elif not name:
        known = {DOTENV, *(file.name for file in listed), *_list_deployed_env_files(client, stack)}
        known.update(split_variable_key(key)[0] for key in stored.values)
        name = _match_file_name(path, known)
    is_raw = any(file.is_raw for file in listed if file.name == name)
    services = {key: len(files) for key, files in by_service.items() if any(file.name == name for file in files)}
    return ImportTarget(name, is_raw, services)


def is_stored_as_project_variables(target: ImportTarget, names: Collection[str], stored: StoredVariables) -> bool:
    """Return whether the project variables already stand in for the file, so that another import has to update them.

    Raises CliError if only common names suggest it, and the import could overwrite the values of other services.
    """
    if stored.shared_with is None or target.name in ("", DOTENV) or variables_of_file(stored.values, target.name):
        return False
    if any(target.services.get(service) == 1 for service in stored.shared_with):
        return True
    if stored.shared_with and target.services and target.services.keys().isdisjoint(stored.shared_with):
        return False

    common = stored.values.keys() & names
    others = {*stored.shared_with} - target.services.keys() if target.services else ()
    reaches_others = any(common.intersection(stored.inherited_by(service)) for service in others)
    if reaches_others or (common and not stored.shared_with):
        raise CliError(
            f"the stack's .env already has {', '.join(sorted(common))}, possibly from another file: "
            f"pass `--as {target.name}` to store the file separately, or update the stack's .env with `shoal env import - < FILE`"
        )
    return bool(common)


def _warn_if_unlisted(name: str, listed: Collection[str]) -> None:
    """This is no error, because another compose file or a later commit can list the file."""
    if listed and name not in (DOTENV, *listed):
        echo(f"WARNING: no service has the env file {name}: the project has {', '.join(sorted(listed))}", err=True)


def _match_file_name(path: str, known: set[str]) -> str:
    given = posixpath.normpath(to_posix_path(path))
    if given in known:
        return given
    matches = sorted(name for name in known if posixpath.basename(name) == posixpath.basename(given))
    if len(matches) > 1:
        raise CliError(f"{path} could stand in for {' or '.join(matches)}: choose one with --as")
    return matches[0] if matches else ""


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
