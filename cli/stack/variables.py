"""Loads a project with the variables that the cluster stores for its stack."""

from __future__ import annotations

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.urls import object_path
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.find import ComposeProject, ComposeProjectOptions, ProjectLoader
from cli.escape import echo
from common.compose.variables import SELECTION_VARIABLES
from common.composefile.env_files import find_env_files, read_env_files
from common.composefile.variable_uses import find_variable_uses

# An invalid name, another user's stack, and an older release. A deploy reports those that matter.
_STATUSES_WITHOUT_VARIABLES = (400, 403, 404)


def stored_values_path(stack: str) -> str:
    return "/shoal/v1/cluster" + object_path("stacks", stack, "variables/values")


def fetch_stored_variables(client: DaemonClient, stack: str) -> dict[str, str]:
    """Raises ApiError if the managers are unavailable, because a deploy without the variables could strip production."""
    try:
        return dict(client.get(stored_values_path(stack)))
    except ApiError as error:
        if error.status in _STATUSES_WITHOUT_VARIABLES or error.is_not_a_manager:
            return {}
        raise


def with_stored_variables(client: DaemonClient, loader: ProjectLoader) -> ProjectLoader:
    return loader.with_stored(fetch_stored_variables(client, loader.find_name()))


def load_stack_project(client: DaemonClient, options: ComposeProjectOptions) -> ComposeProject:
    return with_stored_variables(client, ProjectLoader(options)).load()


def find_variable_sources(project: ComposeProject) -> dict[str, str]:
    """Return the source of each variable that the project uses, or {} if its stack stores none."""
    compose = project.compose
    layers = compose.variables.layers
    if not layers.stored:
        return {}

    names = {name for use in find_variable_uses(compose) for name in use.names}
    sources = {name: layers.source_of(name) for name in (*names, *SELECTION_VARIABLES)}
    if project.options.files:
        sources["COMPOSE_FILE"] = "--file"
    if project.options.profiles:
        sources["COMPOSE_PROFILES"] = "--profile"
    if any(file.adds_stored for name in compose["services"] for file in find_env_files(name, compose)):
        sources = dict.fromkeys(layers.stored, "cluster") | sources
    return {name: source for name, source in sorted(sources.items()) if source}


def warn_about_shadowed_variables(project: ComposeProject) -> None:
    """Name the stored variables for which a service's `env_file` has another value. Raises CliError."""
    compose = project.compose
    stored = compose.variables.layers.stored
    if not stored:
        return
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, compose):
        files = dict(entry for service in compose["services"] for entry in read_env_files(service, compose))

    for file, values in files.items():
        names = [name for name, value in values.items() if stored.get(name, value) != value]
        if names and not file.adds_stored:
            shown = project.files.relative_name(file.path)
            echo(
                f"WARNING: {shown} has other values than the cluster for {', '.join(names)}: remove the file to use the stored ones",
                err=True,
            )
