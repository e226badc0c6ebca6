"""Reads, parses, interpolates and merges compose files."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from copy import copy
from functools import cache, cached_property
from itertools import islice
from typing import Any, NamedTuple

from common.compose.errors import MAX_ERRORS, ComposeError, is_subpath
from common.compose.keys import check_compose_keys, require_compose_map
from common.compose.names import EXTENSION_KEY, SECTIONS
from common.compose.spelling import find_old_spellings, with_current_names
from common.compose.unsupported import UNSUPPORTED_TOP_KEYS, reject_unsupported_keys
from common.compose.values import as_str
from common.composefile.budget import ComposeExpansionBudget
from common.composefile.commands import find_ignored_shell_operator
from common.composefile.document import FileProblem, InvalidFile, YamlDocument, format_location
from common.composefile.ignored_keys import IgnoredKey, find_ignored_keys
from common.composefile.implied_dependencies import add_implied_dependencies
from common.composefile.includes import IncludeResolver
from common.composefile.interpolate import escape_dollars, interpolate, referenced_variables, unset_variable_warning
from common.composefile.jobs import JOBS_KEY, Job, parse_jobs
from common.composefile.merge import merge_compose_maps
from common.composefile.pre_start import expand_pre_start_hooks, list_setting_sources, pre_start_job_names
from common.composefile.project_variables import ProjectVariables
from common.composefile.reader import ProjectFileReader
from common.errors import InvalidArgument

_TOP_LEVEL_KEYS = {*SECTIONS, *UNSUPPORTED_TOP_KEYS, JOBS_KEY, "version", "name"}


class UnsetVariable(NamedTuple):
    """Records the use of an unset variable. `path` is the key's path, and `location` is its file and line."""

    name: str
    path: str
    location: str


class UninterpolatedProject(NamedTuple):
    """Holds the merged files with their references to variables. `untraced_variables` may have affected any setting."""

    sections: dict[str, dict[str, dict[str, Any]]]
    extension: Mapping[str, Any]
    untraced_variables: set[str]


class MergedComposeFiles:
    """Holds merged compose files before normalization.

    `sections` maps each section to its objects by name. `directory` is the base for relative paths, `name` is the project name if
    there is one, and `env` has the values of `variables`. `paths` are the files that `reader` started from,
    and `services_by_file` lists the services that each of them declares or includes.
    See load_compose() for `compose_mode`, and common/composefile/jobs.py for `jobs`.
    """

    def __init__(
        self,
        sections: dict[str, dict[str, dict[str, Any]]],
        directory: str,
        files: Sequence[YamlDocument] = (),
        name: str = "",
        env: Mapping[str, str] = os.environ,
        *,
        compose_mode: bool = False,
        unset: Sequence[UnsetVariable] = (),
        ignored: Sequence[IgnoredKey] = (),
        budget: ComposeExpansionBudget | None = None,
        extension: Mapping[str, Any] | None = None,
        services_by_file: Mapping[str, Collection[str]] = {},
        paths: Sequence[str] = (),
        reader: ProjectFileReader | None = None,
        variables: ProjectVariables | None = None,
        jobs: Mapping[str, Job] = {},
    ) -> None:
        self.paths = paths
        self.services_by_file = services_by_file
        self.reader = reader or ProjectFileReader()
        self.variables = variables or ProjectVariables()
        self.jobs = jobs
        self.declared_services = sections.get("services", {})  # including those that `with_services` leaves out
        deployed = {key: service for key, service in self.declared_services.items() if not self.is_manual_job(key)}
        self.sections = {**sections, "services": deployed}
        self.unselected_services: Collection[str] = ()  # the command leaves them alone, so their env files are optional
        self.extension = extension or {}  # the top-level x-shoal
        self.directory = directory
        self.name = name
        self.env = env
        self.compose_mode = compose_mode
        self.unset = unset
        self.budget = budget or ComposeExpansionBudget()
        self._files = files
        self._ignored = ignored

    @property
    def preview_group(self) -> str:
        """The group of the stack that the files were loaded for, or "" if that is not a preview."""
        return self.variables.stored.preview_group

    def with_services(self, services: dict[str, dict[str, Any]]) -> MergedComposeFiles:
        return self.with_sections(services=services)

    def is_manual_job(self, name: str) -> bool:
        return name in self.jobs and not self.jobs[name].is_scheduled

    def with_manual_jobs(self, names: Collection[str]) -> MergedComposeFiles:
        """Add the manual jobs among `names` to the services. Do not deploy them, except as one-off commands."""
        jobs = {name: self.declared_services[name] for name in names if self.is_manual_job(name)}
        return self.with_services({**self["services"], **jobs})

    def with_selection(self, names: Collection[str]) -> MergedComposeFiles:
        clone = copy(self)
        clone.unselected_services = self["services"].keys() - set(names)
        return clone

    def with_variables(self, variables: ProjectVariables) -> MergedComposeFiles:
        """The values must be the same, because nothing is interpolated again."""
        clone = copy(self)
        clone.variables = variables
        return clone

    def with_sections(self, **sections: dict[str, dict[str, Any]]) -> MergedComposeFiles:
        clone = copy(self)
        clone.sections = {**self.sections, **sections}
        return clone

    @cached_property
    def uninterpolated(self) -> UninterpolatedProject:
        names = referenced_variables([file.content for file in self._files])
        if names:
            with suppress(InvalidArgument):  # merging needs a value, as for the path of an `include`
                source = load_compose(
                    self.paths,
                    self.env,
                    variables=False,
                    compose_mode=True,
                    directory=self.directory,
                    reader=self.reader,
                )
                return UninterpolatedProject(source.with_manual_jobs(source.jobs).sections, source.extension, set())
        return UninterpolatedProject(escape_dollars(self.sections), {}, names)

    def format_error(self, error: ComposeError) -> str:
        return self.locate_error(error).format()

    def locate_error(self, error: ComposeError) -> FileProblem:
        """Return the error's message with its file and line, naming the unset variable that caused it, if any."""
        where = self._as_written(error.where)
        names = [var.name for var in self.unset if var.path == where]
        text = self._as_written(error.message) + "".join(f": {name} is not set" for name in names[:1])
        return FileProblem(*_find_line(self._files, where), text)

    def has_unset_variable(self, path: str) -> bool:
        """Return whether the setting at `path`, a part of it or one that contains it refers to an unset variable."""
        sources = list_setting_sources(self._as_written(path))
        return any(is_subpath(each, var.path) or is_subpath(var.path, each) for each in sources for var in self.unset)

    def _as_written(self, text: str) -> str:
        """If the text starts with the path of a job's service, replace that with the job's own."""
        if any(re.match(rf"services\.{re.escape(name)}($|[.:])", text) for name in self.jobs):
            return JOBS_KEY + text.removeprefix("services")
        return text

    def location(self, path: str) -> str:
        """Return the file and line that define `path`. If several files do, use the last."""
        return format_location(*_find_line(self._files, self._as_written(path)))

    @property
    def files(self) -> set[str]:
        """Return the paths of all files read, including those referenced by `include` and `extends`."""
        return {os.path.realpath(file.name) for file in self._files}

    @property
    def warnings(self) -> list[str]:
        unset = () if self.preview_group else self.unset  # a preview rejects those that matter
        locations = {var.name: var.location for var in reversed(unset)}
        return [
            *(unset_variable_warning(name, locations[name]) for name in reversed(locations)),
            *(
                _format_error(self._files, ComposeError("", f"ignoring {path}: {reason}", at=path))
                for path, reason in self._ignored
            ),
            *(self._shell_syntax_warnings() if self.compose_mode else ()),
        ]

    def _shell_syntax_warnings(self) -> Iterator[str]:
        for name, service in self.sections["services"].items():
            for key in ("command", "entrypoint"):
                command = service.get(key)
                if isinstance(command, str) and (operator := find_ignored_shell_operator(command)):
                    text = (
                        f"no shell runs this {key}, so everything from `{operator}` on is ignored, as in Docker "
                        f"Compose: write it as `{key}: sh -c '...'`"
                    )
                    yield self.format_error(ComposeError(f"services.{name}.{key}", text))

    def __getitem__(self, section: str) -> dict[str, dict[str, Any]]:
        return self.sections[section]

    def resolve_path(self, path: str) -> str:
        return os.path.normpath(os.path.join(self.directory, os.path.expanduser(path)))

    def resolve_mount_source(self, source: str) -> str:
        """Like `resolve_path`, but a Windows client does not turn a node's path into one with a drive letter."""
        return posixpath.normpath(source) if source.startswith("/") else self.resolve_path(source)


def load_compose(
    paths: Sequence[str],
    env: Mapping[str, str] | ProjectVariables = os.environ,
    *,
    variables: bool = True,
    compose_mode: bool = False,
    directory: str = "",
    name: str = "",
    reader: ProjectFileReader | None = None,
    needed_paths: re.Pattern[str] | None = None,
) -> MergedComposeFiles:
    """Read and merge the files; later ones take precedence. Raises InvalidArgument.

    With `compose_mode`, follow `docker compose` where it differs from `docker stack deploy`, and take the project name from
    `name`, COMPOSE_PROJECT_NAME, a file or the directory. `directory` overrides the project directory. See interpolate() for
    `needed_paths`.

    Only a complete load, which can be deployed, rejects old spellings. The others serve commands that continue without the files
    if those are invalid, so a rejection would silently change what they select.
    """
    project_variables = ProjectVariables()
    if isinstance(env, ProjectVariables):
        project_variables = env
        env = env.layers.merge()

    reader = reader or ProjectFileReader()
    referenced: list[YamlDocument] = []  # included and extended files; lower priority for error locations
    unset: list[UnsetVariable] = []
    budget = ComposeExpansionBudget()
    defers_required = bool(project_variables.stored.preview_group) and not needed_paths  # see preview_variables.py
    loaded: dict[tuple[str, int], tuple[Mapping[str, str], list[dict[str, Any]]]] = {}  # holds env to keep its id valid

    def interpolate_document(file: YamlDocument, env: Mapping[str, str]) -> dict[str, Any]:
        with _locate_errors([file]):
            budget.add_values(file.content, "")
            if not variables:
                return with_current_names(file.content)
            result: dict[str, Any] = interpolate(
                file.content,
                env,
                strict=not compose_mode,
                defers_required=defers_required,
                needed_paths=needed_paths,
                on_unset=lambda name, path: unset.append(UnsetVariable(name, path, file.location(path))),
                budget=budget,
            )
            if not needed_paths:
                _check_spelling(file, result)
            return with_current_names(result)  # a label may have dashes in one file and underscores in another

    @cache
    def parse_file(path: str) -> list[YamlDocument]:
        result = reader.read_documents(path)
        referenced.extend(result)
        return result

    def read(path: str, env: Mapping[str, str]) -> list[dict[str, Any]]:
        if (path, id(env)) not in loaded:
            loaded[path, id(env)] = env, [interpolate_document(file, env) for file in parse_file(path)]
        return loaded[path, id(env)][1]

    directory = project_directory(paths, directory)
    merged: dict[str, Any] = {}
    declared: dict[str, set[str]] = {path: set() for path in paths}
    files = reader.read_documents(*paths)
    with _locate_errors(files):
        if compose_mode:
            env = {**env, "COMPOSE_PROJECT_NAME": name or _project_name(files, env, directory)}
        resolver = IncludeResolver(read, reader, env, directory, budget, allows_unresolved=bool(needed_paths))
        for file in files:
            content = resolver.resolve(interpolate_document(file, env))
            declared[file.name].update(_list_services(content))
            merged = merge_compose_maps(merged, content)
        sections = _parse_sections(merged, compose_mode=compose_mode)
        jobs = parse_jobs(_parse_section(merged.get(JOBS_KEY), JOBS_KEY), sections["services"])
        sections["services"] |= {key: job.service for key, job in jobs.items()}
        services_by_file = {path: _with_hooks(sections["services"], keys) for path, keys in declared.items()}
        name = env["COMPOSE_PROJECT_NAME"] if compose_mode else as_str(merged.get("name"), "name")
        if compose_mode:
            sections["services"] = expand_pre_start_hooks(name, add_implied_dependencies(sections["services"]))
            sections["services"] = add_implied_dependencies(sections["services"])  # a hook can imply its own
    extension = merged.get(EXTENSION_KEY)
    ignored = [*islice(find_ignored_keys(merged), MAX_ERRORS)]
    return MergedComposeFiles(
        sections,
        directory,
        [*referenced, *files],
        name,
        env,
        compose_mode=compose_mode,
        unset=unset,
        ignored=ignored,
        budget=budget,
        extension=extension if isinstance(extension, dict) else None,
        services_by_file=services_by_file,
        paths=paths,
        reader=reader,
        variables=project_variables._replace(included=resolver.env_files, included_contents=resolver.contents),
        jobs=jobs,
    )


def read_project_name(
    reader: ProjectFileReader, paths: Sequence[str], env: Mapping[str, str], directory: str = ""
) -> str:
    """Return the project name, even if the files are otherwise invalid. Raises InvalidArgument."""
    files = reader.read_documents(*paths)
    with _locate_errors(files):
        return _project_name(files, env, project_directory(paths, directory))


def read_service_names(reader: ProjectFileReader, paths: Sequence[str]) -> set[str]:
    """Return the service names, even if the files are otherwise invalid. Raises InvalidArgument."""
    sections = [_list_services(file.content) for file in reader.read_documents(*paths)]
    return {key for services in sections for key in _with_hooks(services, services)}


def _list_services(content: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the services and the jobs."""
    sections = (content.get(key) for key in (JOBS_KEY, "services"))
    return {name: entry for section in sections if isinstance(section, dict) for name, entry in section.items()}


def _with_hooks(services: Mapping[str, Any], names: Collection[str]) -> set[str]:
    """Return those of the names that `services` has, and the jobs of their `pre_start` hooks."""
    return {key for name in names if name in services for key in (name, *pre_start_job_names(name, services[name]))}


def project_directory(paths: Sequence[str], override: str = "") -> str:
    if override:
        return os.path.abspath(override)
    return os.getcwd() if paths[0] == "-" else os.path.dirname(os.path.abspath(paths[0]))


def _check_spelling(file: YamlDocument, content: dict[str, Any]) -> None:
    """Raise InvalidFile with the line of each old spelling."""
    errors = find_old_spellings(content)[:MAX_ERRORS]
    problems = [FileProblem(*_find_line([file], error.where), error.message) for error in errors]
    if problems:
        raise InvalidFile(*sorted(problems))


@contextmanager
def _locate_errors(files: Sequence[YamlDocument]) -> Iterator[None]:
    """Convert a ComposeError raised in the block to an InvalidArgument with file and line."""
    try:
        yield
    except ComposeError as error:
        raise InvalidFile(FileProblem(*_find_line(files, error.where), error.message)) from None


def _format_error(files: Sequence[YamlDocument], error: ComposeError) -> str:
    return FileProblem(*_find_line(files, error.where), error.message).format()


def _find_line(files: Sequence[YamlDocument], path: str) -> tuple[str, int]:
    """Return the file and line with the longest match for `path`. On a tie, the last file wins."""
    matches = []
    for file in reversed(files):
        length, line = file.find(path)
        matches.append((length, (file.name, line)))
    return max(matches, key=lambda match: match[0])[1] if matches else ("", 0)


def sanitize_project_name(name: str) -> str:
    return re.sub(r"[^a-z0-9_-]", "", name.lower()).lstrip("_-")


def derive_project_name(source: str) -> str:
    """Return the name of a project that is named after its directory or repository."""
    return sanitize_project_name(os.path.basename(source.rstrip("/")).removesuffix(".git"))


def _project_name(files: Sequence[YamlDocument], env: Mapping[str, str], directory: str) -> str:
    """Return the project name from the environment, a file or the directory, in that order."""
    if name := env.get("COMPOSE_PROJECT_NAME"):
        return name
    merged: dict[str, Any] = {}
    for file in files:
        merged = merge_compose_maps(merged, {"name": interpolate(file.content.get("name"), env, "name")})
    return as_str(merged.get("name"), "name") or sanitize_project_name(os.path.basename(directory))


def _parse_sections(content: dict[str, Any], *, compose_mode: bool) -> dict[str, dict[str, dict[str, Any]]]:
    """Validate the top-level keys and return the objects of each section. Raises ComposeError."""
    for key, value in content.items():
        if key not in _TOP_LEVEL_KEYS and not key.startswith("x-"):
            _reject_misplaced_key(key, value)
    check_compose_keys(content, _TOP_LEVEL_KEYS, "")
    reject_unsupported_keys(content, UNSUPPORTED_TOP_KEYS, "")
    sections = {name: _parse_section(content.get(name), name) for name in SECTIONS}
    if content.get(JOBS_KEY) and not compose_mode:
        raise ComposeError(
            JOBS_KEY, "not supported: only compose projects have jobs, so deploy the file with `shoal up`"
        )
    if not sections["services"] and not content.get(JOBS_KEY):
        raise ComposeError("", "the compose file has no services", at="services")
    return sections


def _reject_misplaced_key(key: str, value: Any) -> None:
    """Raise ComposeError if an unknown top-level key is a service or one of its settings."""
    from common.compose import container  # it imports the model, which would slow down every command

    if key in container.KEYS or (isinstance(value, dict) and {"image", "build"} & {*value}):
        parent = "services: and a service name" if key in container.KEYS else "services:"
        raise ComposeError("", f"{key!r} is not a top-level key: indent it under {parent}", at=key)


def _parse_section(value: Any, name: str) -> dict[str, dict[str, Any]]:
    entries = {key: entry for key, entry in require_compose_map(value, name).items() if not key.startswith("x-")}
    return {key: require_compose_map(entry, f"{name}.{key}") for key, entry in entries.items()}
