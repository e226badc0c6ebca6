"""Finds a project's files, variables and name as Docker Compose does, and selects its services."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from copy import copy
from typing import Any, NamedTuple

from cli.api.errors import CliError
from cli.compose.diagnostics import (
    EXIT_INVALID_COMPOSE,
    print_compose_warnings,
    reporting_compose_errors,
    warn_scale_ignored,
    warn_unset_variable,
)
from cli.escape import echo
from common.compose.dependency_graph import parse_depends_on
from common.compose.file_names import BASE_FILE_NAMES, OVERRIDE_FILE_NAMES
from common.compose.import_choice import ASK_ABOUT_IMPORT
from common.compose.keys import require_compose_map
from common.compose.service_names import cluster_service_name
from common.compose.values import as_bool, as_str_list
from common.compose.variables import (
    COMMIT_VARIABLE,
    SELECTION_VARIABLES,
    StoredVariables,
    project_variables,
    stored_compose_files,
)
from common.composefile.interpolate import UnsetCallback, ignore_unset_variable
from common.composefile.load import (
    MergedComposeFiles,
    derive_project_name,
    load_compose,
    project_directory,
    read_project_name,
    read_service_names,
    sanitize_project_name,
)
from common.composefile.normalize import apply_profiles
from common.composefile.project_variables import ProjectVariables, default_env_files, read_project_variables
from common.composefile.reader import ProjectFileReader
from common.errors import InvalidArgument
from common.fs.local_files import to_posix_path

EXIT_NO_COMPOSE_FILE = 14  # same code as Docker Compose
# The settings that decide which services and volumes a command covers.
_SELECTION_PATHS = (
    r"name|include|volumes|(services|jobs)\..+\.(profiles|extends|depends_on|links|triggers|volumes|volumes_from)"
)
_IMAGE_PATHS = r"(services|jobs)\..+\.image"


class InvalidProjectName(CliError):
    pass


class ComposeProjectOptions(NamedTuple):
    """Holds the command-line options that select a project. `commit` is set only for the clean checkout of a followed repository."""

    files: Sequence[str] = ()
    name: str = ""
    env_files: Sequence[str] = ()
    profiles: Sequence[str] = ()
    services: Sequence[str] = ()
    scales: Sequence[tuple[str, int]] = ()
    directory: str = ""
    commit: str = ""


class ProjectFiles(NamedTuple):
    """Names a project's directory, and its compose and env files relative to that directory."""

    directory: str = ""
    names: tuple[str, ...] = ()

    @classmethod
    def from_paths(cls, directory: str, paths: Iterable[str]) -> ProjectFiles:
        names = (_as_valid_unicode(_relative_file_name(path, directory)) for path in paths)
        return cls(_as_valid_unicode(directory), tuple(names))

    def relative_name(self, path: str) -> str:
        """Return a name for the file that is the same in every checkout."""
        return to_posix_path(_as_valid_unicode(_relative_file_name(path, self.directory)))

    def as_origin(self) -> dict[str, Any]:
        """Return the JSON form of a ProjectOrigin."""
        return {"Directory": self.directory, "Files": [*self.names]}

    def __str__(self) -> str:
        return f"{', '.join(self.names)} in {self.directory}"


class ComposeProject(NamedTuple):
    """Represents a loaded compose project.

    `only` lists the selected services, and is empty if all are selected. `inactive` lists the services that no active profile
    enables. If the project `is_named_after_directory`, an unrelated one may have the same name.
    """

    name: str
    compose: MergedComposeFiles
    only: Sequence[str] = ()
    inactive: Sequence[str] = ()
    is_named_after_directory: bool = False
    files: ProjectFiles = ProjectFiles()
    keeps_deployed_files: bool = False  # the command does not change the files of deployed project paths
    keeps_deployed_services: bool = False  # --no-recreate
    files_source: str = ""  # "--file", "--path" or the source of COMPOSE_FILE; empty for the default files
    options: ComposeProjectOptions = ComposeProjectOptions()
    pulls_always: bool = False  # services with data follow their tags too
    is_upgrade: bool = False  # its builds count for later deploys only once `service upgrade` has deployed them
    import_choice: str = ASK_ABOUT_IMPORT
    followed_root: str = ""  # the root of the checkout if that is the cluster's own, of a followed repository
    is_confirmed: bool = False  # differences from the deployed checkout are only reported, as with --yes
    remove_orphans: bool = False

    @property
    def is_followed(self) -> bool:
        return bool(self.followed_root)


class ProjectLoader:
    """Loads a project in steps, because its name is needed to fetch its stored variables. Its methods raise CliError."""

    def __init__(self, options: ComposeProjectOptions, shell: Mapping[str, str] = os.environ) -> None:
        env_files = options.env_files or map(str.strip, shell.get("COMPOSE_ENV_FILES", "").split(","))
        self._options = options._replace(env_files=[*filter(None, env_files)])
        self._env_file_flags = options.env_files
        self._shell = shell
        self._ignored_shell: Mapping[str, str] = {}
        self._reader = ProjectFileReader()
        self._name = options.name
        self._stored = StoredVariables()
        self._needed_paths: re.Pattern[str] | None = None
        self._allows_manual_jobs = False

    def for_selection(self, *, with_images: bool = False) -> ProjectLoader:
        """Return a loader that requires only the variables that select services and volumes. Do not deploy its project."""
        paths = f"{_SELECTION_PATHS}|{_IMAGE_PATHS}" if with_images else _SELECTION_PATHS
        loader = copy(self)
        loader._needed_paths = re.compile(rf"({paths})($|[.\[])")
        return loader

    def with_manual_jobs(self) -> ProjectLoader:
        """Return a loader that treats the manual jobs that the command names as services. Do not deploy them."""
        loader = copy(self)
        loader._allows_manual_jobs = True
        return loader

    def with_stored(self, stored: StoredVariables) -> ProjectLoader:
        """Return a loader that also uses the stack's stored variables. They cannot change the stack's name."""
        loader = copy(self)
        loader._name = self.find_name()
        loader._stored = stored
        if stored.preview_group:
            loader._ignore_local_values()
        return loader

    def _ignore_local_values(self) -> None:
        from cli.compose.committed_files import CommittedFileReader  # other stacks start faster

        for name in (*SELECTION_VARIABLES, "COMPOSE_ENV_FILES"):
            if self._shell.get(name):
                echo(f"Ignoring {name} in the shell: a preview gets its variables from its group", err=True)
        self._ignored_shell = self._shell
        self._shell = {}
        self._options = self._options._replace(env_files=self._env_file_flags)
        self._reader = CommittedFileReader(self._reader, self._stored.preview_group)

    def _check_preview_variables(self, compose: MergedComposeFiles) -> None:
        from common.composefile import preview_variables  # other stacks start faster

        for note in preview_variables.describe_ignored_variables(compose, compose.name, self._ignored_shell):
            echo(note, err=True)
        preview_variables.check_preview_variables(compose)

    def with_services(self, names: Sequence[str]) -> ProjectLoader:
        """Return a loader that selects these services, and so enables their profiles."""
        loader = copy(self)
        loader._options = self._options._replace(services=names)
        return loader

    @property
    def has_profiles(self) -> bool:
        return bool(self._options.profiles)

    @property
    def has_files(self) -> bool:
        """Whether files define the project for a removal. As in Compose, -p without -f ignores the working directory."""
        return bool(self._options.files) or not self._options.name

    @reporting_compose_errors()
    def find_name(self, exit_code: int = EXIT_INVALID_COMPOSE) -> str:
        """Return the project name, even if the files are otherwise invalid. `exit_code` applies if one is unreadable."""
        if self._name:
            return _validate_project_name(self._name)
        paths, _ = self._find_compose_files()
        env = self._read_variables(paths).layers.merge()
        with reporting_compose_errors(exit_code):
            return _validate_project_name(read_project_name(self._reader, paths, env, self._options.directory))

    @reporting_compose_errors()
    def read_uninterpolated(self) -> MergedComposeFiles:
        """Return the merged files without interpolating them."""
        paths, _ = self._find_compose_files()
        return self._merge_files(paths, self._read_variables(paths), interpolates=False)

    @reporting_compose_errors()
    def load_uninterpolated(self) -> ComposeProject:
        """Return all services as they are written, whatever their profiles."""
        compose = self.read_uninterpolated()
        for name in self._options.services:
            _require_service(compose, name)
        return ComposeProject(compose.name, compose, self._options.services, options=self._options)

    @reporting_compose_errors()
    def load(self, *, checks_dependencies: bool = True) -> ComposeProject:
        """Load the project, omitting services that no active profile enables."""
        paths, files_source = self._find_compose_files()
        variables = self._with_commit(self._read_variables(paths, warn_unset_variable), paths)
        with reporting_compose_errors(EXIT_INVALID_COMPOSE):
            compose = print_compose_warnings(self._merge_files(paths, variables, interpolates=True))
        options = self._options._replace(
            services=tuple(find_service_key(compose, name) for name in self._options.services),
            scales=tuple((find_service_key(compose, name), count) for name, count in self._options.scales),
        )

        with reporting_compose_errors(EXIT_INVALID_COMPOSE, compose):
            profiles = [
                ",".join(options.profiles) or compose.env.get("COMPOSE_PROFILES", ""),
                *service_profiles(compose, options.services),
            ]
            compose, inactive = apply_profiles(compose, ",".join(profiles), checks_dependencies=checks_dependencies)
            compose = apply_scale_overrides(compose, options.scales)
            ignore_orphans = as_bool(compose.env.get("COMPOSE_IGNORE_ORPHANS"), "COMPOSE_IGNORE_ORPHANS")
            only = with_dependencies(compose, options.services or (compose["services"] if ignore_orphans else ()))
            if compose.preview_group and not self._needed_paths:
                self._check_preview_variables(compose)
        return ComposeProject(
            _validate_project_name(compose.name),
            compose.with_selection(only) if only else compose,
            only,
            inactive,
            is_named_after_directory=not (options.name or compose.preview_group)
            and _is_named_after(compose.name, compose.directory),
            files=self.find_files(),
            files_source=files_source,
            options=options,
        )

    @reporting_compose_errors()
    def find_files(self) -> ProjectFiles:
        """Return the files that define the project, without parsing the compose files."""
        paths, _ = self._find_compose_files()
        directory = project_directory(paths, self._options.directory)
        env_files = self._options.env_files or default_env_files(self._reader, directory, self._shell)
        return ProjectFiles.from_paths(directory, [*paths, *env_files])

    @reporting_compose_errors()
    def read_service_names(self) -> set[str]:
        paths, _ = self._find_compose_files()
        return read_service_names(self._reader, paths)

    @reporting_compose_errors()
    def read_services_by_file(self) -> dict[str, set[str]]:
        """Return the service names by the path of their file, even if it is invalid. An unreadable one has none."""
        paths, _ = self._find_compose_files()
        services: dict[str, set[str]] = {path: set() for path in paths}
        for path in paths:
            with suppress(InvalidArgument):
                services[path] = {*map(str, read_service_names(self._reader, [path]))}
        return services

    @property
    def names_files(self) -> bool:
        """Whether -f or COMPOSE_FILE chooses the files."""
        _, files_source = self._find_compose_files()
        return bool(files_source)

    def _merge_files(
        self, paths: Sequence[str], variables: ProjectVariables, *, interpolates: bool
    ) -> MergedComposeFiles:
        compose = load_compose(
            paths,
            variables,
            variables=interpolates,
            compose_mode=True,
            directory=self._options.directory,
            name=self._name,
            reader=self._reader,
            needed_paths=self._needed_paths,
        )
        return compose.with_manual_jobs(self._options.services) if self._allows_manual_jobs else compose

    def _read_variables(
        self, paths: Sequence[str], on_unset: UnsetCallback = ignore_unset_variable
    ) -> ProjectVariables:
        directory = project_directory(paths, self._options.directory)
        return self._read_env_files(directory, self._options.env_files, on_unset)

    def _read_env_files(
        self, directory: str, env_files: Sequence[str] = (), on_unset: UnsetCallback = ignore_unset_variable
    ) -> ProjectVariables:
        is_selection = bool(self._needed_paths)
        return read_project_variables(
            self._reader, directory, self._stored, self._shell, env_files, on_unset, allows_unresolved=is_selection
        )

    def _with_commit(self, variables: ProjectVariables, paths: Sequence[str]) -> ProjectVariables:
        from common.fs.local_git import read_head_commit  # commands that only need the stack's name start faster

        commit = self._options.commit or read_head_commit(project_directory(paths, self._options.directory))
        git = {COMMIT_VARIABLE: commit} if commit else {}
        return variables._replace(layers=variables.layers._replace(git=git))

    def _find_compose_files(self) -> tuple[list[str], str]:
        """Return the paths, and the `files_source` of a ComposeProject."""
        options = self._options
        if options.directory and not os.path.isdir(options.directory):
            raise CliError(f"--project-directory: {options.directory} is not a directory")
        if options.files:
            return [*options.files], "--file"

        directory = os.path.abspath(options.directory)
        env_files = options.env_files if self._reads_file_list_from_env_files(directory) else ()
        layers = self._read_env_files(directory, env_files).layers
        env = layers.merge()
        if not env.get("COMPOSE_FILE"):
            return _find_default_files(options.directory), ""
        source = layers.source_of("COMPOSE_FILE")
        if source == "cluster":
            return _find_stored_files(directory, stored_compose_files(layers.stored)), source
        return env["COMPOSE_FILE"].split(env.get("COMPOSE_PATH_SEPARATOR") or os.pathsep), source

    def _reads_file_list_from_env_files(self, directory: str) -> bool:
        """Unlike in Compose, COMPOSE_FILE in an --env-file does not replace the checkout's own files, which scripts rely on."""
        if "COMPOSE_FILE" in project_variables(self._stored.values):
            return True
        if not self._options.env_files or _find_directory_with(directory, BASE_FILE_NAMES):
            return False
        layers = self._read_env_files(directory).layers
        return not layers.merge().get("COMPOSE_FILE")


def load_compose_project(options: ComposeProjectOptions, shell: Mapping[str, str] = os.environ) -> ComposeProject:
    """Load the project without stored variables. Raises CliError."""
    return ProjectLoader(options, shell).load()


def project_name(options: ComposeProjectOptions, shell: Mapping[str, str] = os.environ) -> str:
    """Return the project name without validating the file, so that a missing or invalid file cannot block stack removal."""
    return ProjectLoader(options, shell).find_name(exit_code=1)


def has_compose_file(options: ComposeProjectOptions) -> bool:
    """Return whether the options, COMPOSE_FILE or the working directory name any file. Raises CliError."""
    try:
        ProjectLoader(options).find_files()
    except CliError as error:
        if error.exit_code != EXIT_NO_COMPOSE_FILE:
            raise
        return False
    return True


def _relative_file_name(path: str, directory: str) -> str:
    try:
        return "standard input" if path == "-" else os.path.relpath(path, directory)
    except ValueError:  # another drive on Windows
        return path


def _as_valid_unicode(path: str) -> str:
    return os.fsencode(path).decode(errors="replace")


def _is_named_after(name: str, directory: str) -> bool:
    return name == sanitize_project_name(os.path.basename(directory))


def is_in_compose_file(service: str) -> bool:
    """Return whether there is a readable default compose file that defines the service."""
    try:
        return service in defined_service_names(ComposeProjectOptions())
    except CliError:
        return False


def defined_service_names(options: ComposeProjectOptions) -> set[str]:
    """Return the service names in the project's files, without validating them. Raises CliError."""
    return ProjectLoader(options).for_selection().read_service_names()


def _find_default_files(start: str) -> list[str]:
    directory = _find_directory_with(os.path.abspath(start), BASE_FILE_NAMES)
    if not directory:
        raise CliError(
            f"no compose file found in {start or 'this directory'} or its parents: "
            f"create {BASE_FILE_NAMES[0]}, or specify a file with -f",
            EXIT_NO_COMPOSE_FILE,
        )
    paths = (_first_existing_file(directory, names) for names in (BASE_FILE_NAMES, OVERRIDE_FILE_NAMES))
    return [os.path.relpath(path) for path in paths if path]


def _find_stored_files(start: str, names: Sequence[str]) -> list[str]:
    directory = _find_directory_with(start, names[:1]) or start
    for name in names:
        if not os.path.isfile(os.path.join(directory, name)):
            raise CliError(
                f"the stack's stored COMPOSE_FILE lists {name}, which is not in {directory}: "
                "add the file to this checkout, merge the branch that has it, or change the list with `shoal env set`",
                EXIT_NO_COMPOSE_FILE,
            )
    return [os.path.relpath(os.path.join(directory, name)) for name in names]


def _find_directory_with(directory: str, names: Sequence[str]) -> str:
    """Return the directory or its nearest parent that has one of the files, or ""."""
    while not _first_existing_file(directory, names):
        parent = os.path.dirname(directory)
        if parent == directory:
            return ""
        directory = parent
    return directory


def _first_existing_file(directory: str, names: Sequence[str]) -> str:
    return next((path for name in names if os.path.isfile(path := os.path.join(directory, name))), "")


def stack_name(name: str, source: str) -> str:
    """Return `name`, or a name derived from the directory or repository `source`. Raises CliError."""
    return _validate_project_name(name or derive_project_name(source))


def _validate_project_name(name: str) -> str:
    if not re.fullmatch(r"[a-zA-Z0-9][a-zA-Z0-9_-]*", name):
        raise InvalidProjectName(
            f"invalid project name {name!r}: pass -p with a name that starts with a letter or digit and contains "
            "only letters, digits, - and _"
        )
    return name


def find_service_key(compose: MergedComposeFiles, name: str) -> str:
    """Return the key of the service that the cluster lists as `name`, such as `shop_web`. Any other name is returned as it is."""
    if name in compose["services"]:
        return name
    return next((key for key in compose["services"] if cluster_service_name(compose.name, key) == name), name)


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
    if name not in compose["services"] and compose.is_manual_job(name):
        raise CliError(f"{name} is a manual job: start it with `shoal compose run {name}`")
    if name not in compose["services"]:
        raise CliError(f"no such service: {name} (available: {', '.join(sorted(compose['services']))})")
    return compose["services"][name]
