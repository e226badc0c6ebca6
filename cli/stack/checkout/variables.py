"""Loads a project with the variables that the cluster stores for its stack."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import stack_api_path
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.find import ComposeProject, ComposeProjectOptions, ProjectLoader
from cli.escape import echo, escape_control_chars
from common.compose.variables import (
    DOTENV,
    LOCAL_ONLY_VARIABLES,
    SELECTION_VARIABLES,
    StoredVariables,
    variables_of_file,
)
from common.composefile.env_files import EnvFile, find_env_files, parse_env_file, read_env_files
from common.composefile.load import MergedComposeFiles
from common.composefile.project_variables import env_file_name
from common.composefile.variable_uses import find_variable_uses
from common.errors import InvalidArgument

if TYPE_CHECKING:
    from common.responses.variables import StoredVariablesJson

# An invalid name, and Docker Engine. A deploy reports those that matter.
_STATUSES_WITHOUT_VARIABLES = (400, 404)


def stored_values_path(stack: str) -> str:
    return stack_api_path(stack, "variables/values") + "?files=1"


def require_stored_variables(client: DaemonClient, stack: str) -> StoredVariables:
    stored: StoredVariablesJson = client.get(stored_values_path(stack))
    return StoredVariables.from_json(stored)


def fetch_stored_variables(client: DaemonClient, stack: str) -> StoredVariables:
    """Raises ApiError if the managers are unavailable, because a deploy without the variables could strip production."""
    try:
        return require_stored_variables(client, stack)
    except ApiError as error:
        if error.status == 403:
            return StoredVariables(access_error=error.reason)
        if error.status in _STATUSES_WITHOUT_VARIABLES or error.is_not_a_manager:
            return StoredVariables()
        raise


def with_stored_variables(client: DaemonClient, loader: ProjectLoader) -> ProjectLoader:
    return loader.with_stored(fetch_stored_variables(client, loader.find_name()))


def with_stored_files(loader: ProjectLoader, stored: StoredVariables) -> ProjectLoader:
    """Use the stored variables, unless this checkout lacks a file of their COMPOSE_FILE."""
    complete = loader.with_stored(stored)
    try:
        complete.find_files()
    except CliError:
        return loader
    return complete


def load_stack_project(client: DaemonClient, options: ComposeProjectOptions) -> ComposeProject:
    return with_stored_variables(client, ProjectLoader(options)).load()


def find_variable_sources(project: ComposeProject) -> dict[str, str]:
    """Return the source of each variable that the project uses, or {} if its stack stores none."""
    compose = project.compose
    layers = compose.variables.layers
    if not compose.variables.stored.values:
        return {}

    names = {name for use in find_variable_uses(compose) for name in use.names}
    sources = {name: layers.source_of(name) for name in (*names, *SELECTION_VARIABLES)}
    if project.options.files:
        sources["COMPOSE_FILE"] = "--file"
    if project.options.profiles:
        sources["COMPOSE_PROFILES"] = "--profile"
    for service in compose["services"]:
        for file in find_env_files(service, compose):
            sources = dict.fromkeys(file.stored, "cluster") | sources
    return {name: source for name, source in sorted(sources.items()) if source}


def warn_about_env_files(project: ComposeProject) -> None:
    """Name the values in the checkout's env files that are cut short, or that differ from the stored ones. Raises CliError."""
    compose = project.compose
    layers = compose.variables.layers
    warnings = []

    def warn_unset(_name: str, location: str) -> None:  # the name is often the rest of a password
        warnings.append(
            f"{location}: the value refers to a variable that is not set: for a literal $, use single quotes"
        )

    with reporting_compose_errors(EXIT_INVALID_COMPOSE, compose):
        files = [entry for service in compose["services"] for entry in read_env_files(service, compose, warn_unset)]
    for file, values in files:
        warnings.extend(_compare_env_file(file, values, compose))
    is_compared = any(file.name == DOTENV and file.is_imported for file, _ in files)
    if not is_compared and (names := _list_contradictions(layers.dotenv, layers.stored)):
        warnings.append(f"{DOTENV} has other values than the cluster for {names}: the stored ones are used")
    for path in compose.variables.files if layers.env_files else ():
        name = env_file_name(path, compose.directory)
        if names := _list_contradictions(layers.env_files, variables_of_file(compose.variables.stored.values, name)):
            warnings.append(f"--env-file overrides the imported {name} for {names}, but only in the compose files")

    for warning in dict.fromkeys(warnings):
        echo(f"WARNING: {escape_control_chars(warning)}", err=True)


def _compare_env_file(file: EnvFile, values: Mapping[str, str], compose: MergedComposeFiles) -> Iterator[str]:
    if file.is_imported:
        if names := _list_ignored_values(file, compose):
            yield f"{file.name} differs from the imported file in {names}: services get the imported one"
    elif file.name != DOTENV:
        remedy = (
            f"store the file with `shoal env import --as {file.name} -p {compose.preview_group or compose.name} FILE`"
        )
        if file.stored:
            yield f"{file.name} is missing, so the stored {', '.join(file.stored)} stand in for it: {remedy}"
        elif names := _list_contradictions(values, compose.variables.layers.stored):
            yield f"{file.name} has other values than the cluster for {names}: the file's are used"


def _list_ignored_values(file: EnvFile, compose: MergedComposeFiles) -> str:
    if not compose.reader.has_value_file(file.path):
        return ""
    try:
        values = parse_env_file(file, compose, {}, compose.env)
    except (ValueError, InvalidArgument):
        return "lines that cannot be read"
    differing = (name for name, value in values.items() if file.stored.get(name) != value)
    return ", ".join(name for name in differing if name not in LOCAL_ONLY_VARIABLES)


def _list_contradictions(values: Mapping[str, str], stored: Mapping[str, str]) -> str:
    return ", ".join(name for name, value in values.items() if stored.get(name, value) != value)
