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
    warn_scale_ignored,
    warn_unset_variable,
)
from common.compose.dependency_graph import parse_depends_on
from common.compose.keys import require_compose_map
from common.compose.values import as_bool, as_str_list
from common.composefile.dotenv import read_dotenv
from common.composefile.interpolate import UnsetCallback, ignore_unset_variable
from common.composefile.load import (
    MergedComposeFiles,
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


class ComposeProjectOptions(NamedTuple):
    """Holds the command-line options that select a project."""

    files: Sequence[str] = ()
    name: str = ""
    env_files: Sequence[str] = ()
    profiles: Sequence[str] = ()
    services: Sequence[str] = ()
    scales: Sequence[tuple[str, int]] = ()
    directory: str = ""


class ProjectFiles(NamedTuple):
    """Names a project's directory, and its compose and env files relative to that directory."""

    directory: str = ""
    names: tuple[str, ...] = ()

    @classmethod
    def from_paths(cls, directory: str, paths: Iterable[str]) -> ProjectFiles:
        names = (_as_valid_unicode(_relative_file_name(path, directory)) for path in paths)
        return cls(_as_valid_unicode(directory), tuple(names))

    def as_origin(self) -> dict[str, Any]:
        """Return the JSON form of a ProjectOrigin."""
        return {"Directory": self.directory, "Files": [*self.names]}

    def __str__(self) -> str:
        return f"{', '.join(self.names)} in {self.directory}"


class ComposeProject(NamedTuple):
    """Represents a loaded compose project.

    `only` lists the selected services, and is empty if all are selected. `inactive` lists the services that no active profile
    enables. `keep_orphans` is set if the project is named after its directory, so that an unrelated one may have the same name.
    """

    name: str
    compose: MergedComposeFiles
    only: Sequence[str] = ()
    inactive: Sequence[str] = ()
    keep_orphans: bool = False
    files: ProjectFiles = ProjectFiles()
    keeps_deployed_files: bool = False  # the command does not change the files of deployed project paths


@reporting_compose_errors()
def load_compose_project(options: ComposeProjectOptions, shell: Mapping[str, str] = os.environ) -> ComposeProject:
    """Load the project, omitting services that no active profile enables. Raises CliError."""
    paths = _find_compose_files(options, shell)
    env = _load_environment(options, paths, shell, warn_unset_variable)
    if options.name:
        env["COMPOSE_PROJECT_NAME"] = options.name
    with reporting_compose_errors(EXIT_INVALID_COMPOSE):
        compose = print_compose_warnings(load_compose(paths, env, compose_mode=True, directory=options.directory))
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, compose):
        profiles = [
            ",".join(options.profiles) or env.get("COMPOSE_PROFILES", ""),
            *service_profiles(compose, options.services),
        ]
        compose, inactive = apply_profiles(compose, ",".join(profiles))
        compose = apply_scale_overrides(compose, options.scales)
        ignore_orphans = as_bool(env.get("COMPOSE_IGNORE_ORPHANS"), "COMPOSE_IGNORE_ORPHANS")
        only = with_dependencies(compose, options.services or (compose["services"] if ignore_orphans else ()))
    keep_orphans = not options.name and _is_named_after(compose.name, compose.directory)
    files = find_project_files(options, shell)
    return ComposeProject(_validate_project_name(compose.name), compose, only, inactive, keep_orphans, files)


@reporting_compose_errors()
def find_project_files(options: ComposeProjectOptions, shell: Mapping[str, str] = os.environ) -> ProjectFiles:
    """Return the files that define the project, without parsing the compose files. Raises CliError."""
    paths = _find_compose_files(options, shell)
    directory = project_directory(paths, options.directory)
    env_files = _explicit_env_files(options, shell) or _default_env_files(directory, shell)
    return ProjectFiles.from_paths(directory, [*paths, *env_files])


@reporting_compose_errors()
def project_name(options: ComposeProjectOptions, shell: Mapping[str, str] = os.environ) -> str:
    """Return the project name without validating the file, so that a missing or invalid file cannot block stack removal."""
    if options.name:
        return _validate_project_name(options.name)
    paths = _find_compose_files(options, shell)
    return _validate_project_name(
        read_project_name(paths, _load_environment(options, paths, shell, ignore_unset_variable), options.directory)
    )


@reporting_compose_errors()
def directory_scope(options: ComposeProjectOptions, name: str) -> dict[str, str]:
    """Return the query that limits a stack's removal to this project, or {} if the user chose the stack's name."""
    if options.name:
        return {}
    paths = _find_compose_files(options, os.environ)
    directory = project_directory(paths, options.directory)
    if "-" in paths or not _is_named_after(name, directory):  # standard input was already consumed
        return {}
    return {
        "directory": _as_valid_unicode(directory),
        "services": ",".join(sorted(map(str, read_service_names(paths)))),
    }


def _relative_file_name(path: str, directory: str) -> str:
    try:
        return "standard input" if path == "-" else os.path.relpath(path, directory)
    except ValueError:  # another drive on Windows
        return path


def _as_valid_unicode(path: str) -> str:
    return os.fsencode(path).decode(errors="replace")


def _is_named_after(name: str, directory: str) -> bool:
    return name == sanitize_project_name(os.path.basename(directory))


def default_project_services() -> set[str]:
    """Return the service names of the default compose file. Raises CliError."""
    return defined_service_names(ComposeProjectOptions())


@reporting_compose_errors()
def defined_service_names(options: ComposeProjectOptions) -> set[str]:
    """Return the service names in the project's files, without validating them. Raises CliError."""
    return read_service_names(_find_compose_files(options, os.environ))


def _find_compose_files(options: ComposeProjectOptions, shell: Mapping[str, str]) -> list[str]:
    if options.directory and not os.path.isdir(options.directory):
        raise CliError(f"--project-directory: {options.directory} is not a directory")
    if options.files:
        return [*options.files]
    directory = os.path.abspath(options.directory)
    env = {**_read_dotenv(directory, shell), **shell}
    if env.get("COMPOSE_FILE"):
        return env["COMPOSE_FILE"].split(env.get("COMPOSE_PATH_SEPARATOR") or os.pathsep)
    while not (base_file := _first_existing_file(directory, _BASE_FILE_NAMES)):
        parent = os.path.dirname(directory)
        if parent == directory:
            raise CliError(
                f"no compose file found in {options.directory or 'this directory'} or its parents: "
                f"create {_BASE_FILE_NAMES[0]}, or specify a file with -f",
                EXIT_NO_COMPOSE_FILE,
            )
        directory = parent
    return [
        os.path.relpath(path) for path in (base_file, _first_existing_file(directory, _OVERRIDE_FILE_NAMES)) if path
    ]


def _first_existing_file(directory: str, names: Sequence[str]) -> str:
    return next((path for name in names if os.path.isfile(path := os.path.join(directory, name))), "")


def _load_environment(
    options: ComposeProjectOptions, paths: Sequence[str], shell: Mapping[str, str], unset: UnsetCallback
) -> dict[str, str]:
    """Return the variables for interpolation. Shell variables override those from env files."""
    if not (files := _explicit_env_files(options, shell)):
        return {**_read_dotenv(project_directory(paths, options.directory), shell, unset), **shell}
    env: dict[str, str] = {}
    for path in files:
        env = read_dotenv(path, shell, env, unset)
    return {**env, **shell}


def _read_dotenv(
    directory: str, shell: Mapping[str, str], unset: UnsetCallback = ignore_unset_variable
) -> dict[str, str]:
    paths = _default_env_files(directory, shell)
    return read_dotenv(paths[0], shell, on_unset=unset) if paths else {}


def _explicit_env_files(options: ComposeProjectOptions, shell: Mapping[str, str]) -> list[str]:
    return [*filter(None, options.env_files or map(str.strip, shell.get("COMPOSE_ENV_FILES", "").split(",")))]


def _default_env_files(directory: str, shell: Mapping[str, str]) -> list[str]:
    path = os.path.join(directory, ".env")
    is_disabled = as_bool(shell.get("COMPOSE_DISABLE_ENV_FILE"), "COMPOSE_DISABLE_ENV_FILE")
    return [path] if os.path.isfile(path) and not is_disabled else []


def stack_name(name: str, source: str) -> str:
    """Return `name`, or a name derived from the directory or repository `source`. Raises CliError."""
    return _validate_project_name(
        name or sanitize_project_name(os.path.basename(source.rstrip("/")).removesuffix(".git"))
    )


def _validate_project_name(name: str) -> str:
    if not re.fullmatch(r"[a-zA-Z0-9][a-zA-Z0-9_-]*", name):
        raise CliError(
            f"invalid project name {name!r}: pass -p with a name that starts with a letter or digit and contains "
            "only letters, digits, - and _"
        )
    return name


def service_profiles(compose: MergedComposeFiles, names: Iterable[str]) -> list[str]:
    """Return the profiles that selecting these services activates. Raises CliError for an unknown service."""
    return [
        profile
        for name in names
        for profile in as_str_list(_require_service(compose, name).get("profiles"), f"services.{name}.profiles")
    ]


def apply_scale_overrides(compose: MergedComposeFiles, scales: Iterable[tuple[str, int]]) -> MergedComposeFiles:
    services = dict(compose["services"])
    for name, replicas in scales:
        service = _require_service(compose, name)
        deploy = require_compose_map(service.get("deploy"), f"services.{name}.deploy")
        if deploy.get("autoscale") or deploy.get("x-autoscale"):
            warn_scale_ignored(name)
        services[name] = {**service, "deploy": {**deploy, "replicas": replicas}}
    return compose.with_services(services)


def with_dependencies(compose: MergedComposeFiles, names: Iterable[str]) -> Sequence[str]:
    """Return the named services and their transitive dependencies."""
    selected, pending = dict[str, None](), [*names]
    while pending:
        name = pending.pop()
        if name not in selected and name in compose["services"]:
            selected[name] = None
            service = compose["services"][name]
            pending += parse_depends_on(service.get("depends_on"), f"services.{name}.depends_on")
            pending += [link.partition(":")[0] for link in as_str_list(service.get("links"), f"services.{name}.links")]
    return sorted(selected)


def _require_service(compose: MergedComposeFiles, name: str) -> dict[str, Any]:
    if name not in compose["services"]:
        raise CliError(f"no such service: {name} (available: {', '.join(sorted(compose['services']))})")
    return compose["services"][name]
