"""Finds a project's files, variables and name as Docker Compose does, and selects its services."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from cli.api.errors import CliError
from cli.compose.diagnostics import (
    EXIT_INVALID_COMPOSE,
    print_compose_warnings,
    reporting_compose_errors,
    warn_unset_variable,
)
from common.compose.dependency_graph import parse_depends_on
from common.compose.keys import check_map
from common.compose.values import as_bool, as_str_list
from common.composefile.dotenv import read_dotenv
from common.composefile.interpolate import UnsetCallback, ignore_unset
from common.composefile.load import (
    Compose,
    load_compose,
    project_directory,
    read_project_name,
    read_service_names,
    sanitize_project_name,
)
from common.composefile.normalize import apply_profiles

EXIT_NO_COMPOSE_FILE = 14  # same code as Docker Compose
_BASE_FILE_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
_OVERRIDE_FILE_NAMES = tuple(
    f"{name}.override.{end}" for name in ("compose", "docker-compose") for end in ("yml", "yaml")
)
COMPOSE_FILE_NAMES = (*_BASE_FILE_NAMES, *_OVERRIDE_FILE_NAMES)


class ProjectOptions(NamedTuple):
    """Holds the command-line options that select a project."""

    files: Sequence[str] = ()
    name: str = ""
    env_files: Sequence[str] = ()
    profiles: Sequence[str] = ()
    services: Sequence[str] = ()
    scales: Sequence[tuple[str, int]] = ()


class Project(NamedTuple):
    """Represents a loaded compose project.

    `only` lists the selected services, and is empty if all are selected. `inactive` lists the services that no active profile
    enables.
    """

    name: str
    compose: Compose
    only: Sequence[str] = ()
    inactive: Sequence[str] = ()


@reporting_compose_errors()
def find_project(given: ProjectOptions, shell: Mapping[str, str] = os.environ) -> Project:
    """Load the project, omitting services that no active profile enables. Raises CliError."""
    paths = _find_compose_files(given, shell)
    env = _load_environment(given, paths, shell, warn_unset_variable)
    if given.name:
        env["COMPOSE_PROJECT_NAME"] = given.name
    with reporting_compose_errors(EXIT_INVALID_COMPOSE):
        compose = print_compose_warnings(load_compose(paths, env, as_project=True))
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, compose):
        profiles = [
            ",".join(given.profiles) or env.get("COMPOSE_PROFILES", ""),
            *service_profiles(compose, given.services),
        ]
        compose, inactive = apply_profiles(compose, ",".join(profiles))
        compose = apply_scale_overrides(compose, given.scales)
        others_stay = as_bool(env.get("COMPOSE_IGNORE_ORPHANS"), "COMPOSE_IGNORE_ORPHANS")
        only = with_dependencies(compose, given.services or (compose["services"] if others_stay else ()))
    return Project(_validate_project_name(compose.name), compose, only, inactive)


@reporting_compose_errors()
def project_name(given: ProjectOptions, shell: Mapping[str, str] = os.environ) -> str:
    """Return the project name without validating the rest, so that a stack can be removed even if its file is missing or invalid."""
    if given.name:
        return _validate_project_name(given.name)
    paths = _find_compose_files(given, shell)
    return _validate_project_name(read_project_name(paths, _load_environment(given, paths, shell, ignore_unset)))


@reporting_compose_errors()
def default_project_services() -> set[str]:
    """Return the service names of the default compose file. Raises CliError."""
    return read_service_names(_find_compose_files(ProjectOptions(), os.environ))


def _find_compose_files(given: ProjectOptions, shell: Mapping[str, str]) -> list[str]:
    if given.files:
        return [*given.files]
    here = {**_read_dotenv(os.getcwd(), shell), **shell}
    if here.get("COMPOSE_FILE"):
        return here["COMPOSE_FILE"].split(here.get("COMPOSE_PATH_SEPARATOR") or os.pathsep)
    folder = os.getcwd()
    while not (found := _first_existing_file(folder, _BASE_FILE_NAMES)):
        above = os.path.dirname(folder)
        if above == folder:
            raise CliError(
                f"no compose file here or above: write {_BASE_FILE_NAMES[0]}, or name another file by -f",
                EXIT_NO_COMPOSE_FILE,
            )
        folder = above
    return [os.path.relpath(path) for path in (found, _first_existing_file(folder, _OVERRIDE_FILE_NAMES)) if path]


def _first_existing_file(folder: str, names: Sequence[str]) -> str:
    return next((path for name in names if os.path.isfile(path := os.path.join(folder, name))), "")


def _load_environment(
    given: ProjectOptions, paths: Sequence[str], shell: Mapping[str, str], unset: UnsetCallback
) -> dict[str, str]:
    """Return the variables for interpolation. The shell's take precedence over those from env files."""
    files = given.env_files or [path.strip() for path in shell.get("COMPOSE_ENV_FILES", "").split(",")]
    if not any(files):
        return {**_read_dotenv(project_directory(paths), shell, unset), **shell}
    found: dict[str, str] = {}
    for path in filter(None, files):
        found = read_dotenv(path, shell, found, unset)
    return {**found, **shell}


def _read_dotenv(folder: str, shell: Mapping[str, str], unset: UnsetCallback = ignore_unset) -> dict[str, str]:
    if as_bool(shell.get("COMPOSE_DISABLE_ENV_FILE"), "COMPOSE_DISABLE_ENV_FILE"):
        return {}
    path = os.path.join(folder, ".env")
    return read_dotenv(path, shell, unset=unset) if os.path.isfile(path) else {}


def stack_name(given: str, source: str) -> str:
    """Return `given`, or a name derived from the directory or repository `source`. Raises CliError."""
    return _validate_project_name(
        given or sanitize_project_name(os.path.basename(source.rstrip("/")).removesuffix(".git"))
    )


def _validate_project_name(name: str) -> str:
    if not re.fullmatch(r"[a-zA-Z0-9][a-zA-Z0-9_-]*", name):
        raise CliError(f"invalid project name {name!r}: name the project by -p, with letters, digits, - and _")
    return name


def service_profiles(compose: Compose, names: Iterable[str]) -> list[str]:
    """Return the profiles of the named services, which naming them activates. Raises CliError for an unknown service."""
    return [
        profile
        for name in names
        for profile in as_str_list(_require_service(compose, name).get("profiles"), f"services.{name}.profiles")
    ]


def apply_scale_overrides(compose: Compose, numbers: Iterable[tuple[str, int]]) -> Compose:
    """Override the replica counts of the given services. Raises CliError."""
    services = dict(compose["services"])
    for name, number in numbers:
        service = _require_service(compose, name)
        deploy = check_map(service.get("deploy"), f"services.{name}.deploy")
        services[name] = {**service, "deploy": {**deploy, "replicas": number}}
    return compose.with_services(services)


def with_dependencies(compose: Compose, names: Iterable[str]) -> Sequence[str]:
    """Return the named services and their transitive dependencies."""
    found, waiting = dict[str, None](), [*names]
    while waiting:
        name = waiting.pop()
        if name not in found and name in compose["services"]:
            found[name] = None
            service = compose["services"][name]
            waiting += parse_depends_on(service.get("depends_on"), f"services.{name}.depends_on")
            waiting += [link.partition(":")[0] for link in as_str_list(service.get("links"), f"services.{name}.links")]
    return sorted(found)


def _require_service(compose: Compose, name: str) -> dict[str, Any]:
    if name not in compose["services"]:
        raise CliError(f"no such service: {name}. The file has {', '.join(sorted(compose['services']))}")
    return compose["services"][name]
