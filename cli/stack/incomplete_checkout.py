"""Detects a deploy that would strip a stack of its settings, because the checkout lacks files that the last deploy used."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any

from cli.api.client import DaemonClient
from cli.compose.find import COMPOSE_FILE_NAMES, OVERRIDE_FILE_NAMES, ComposeProject
from cli.escape import escape_control_chars
from cli.stack.differences import CheckoutDifference
from cli.stack.local_values import find_local_value_differences
from cli.stack.request import stack_api_path
from common.compose.names import EXTENSION_KEY, Sections
from common.compose.values import as_key_value_map
from common.composefile.env_files import find_env_files
from common.composefile.normalize import normalize_project
from common.composefile.project_paths import find_project_paths
from common.composefile.variable_uses import find_variable_uses
from common.projectfiles.deployed import PATH_KEY, service_mounts

_COMPOSE_FILE_ENDINGS = (".yaml", ".yml", ".json", "standard input")


def find_setting_differences(
    client: DaemonClient, project: ComposeProject, origin: Mapping[str, Any] | None
) -> list[CheckoutDifference]:
    """Describe the lost settings and the local values. `origin` is the last deploy's ProjectOrigin. Raises ComposeError.

    The losses of all services count, also in a partial deploy, because its origin replaces the one that later deploys are compared with.
    """
    has_stored_variables = bool(project.compose.variables.stored.values)
    if not origin:
        return find_local_value_differences(project, lambda _: False) if has_stored_variables else []
    comparison = _CheckoutComparison(client, project, origin)
    differences = []
    if losses := [*comparison.describe_other_compose_files(), *comparison.describe_missing_env_files()]:
        lines = [f"Stack {project.name} was last deployed with other files.", *map(escape_control_chars, losses)]
        differences.append(CheckoutDifference("\n".join(lines), stops_script=True))
    if has_stored_variables or origin.get("Directory") != project.files.directory:
        differences += find_local_value_differences(project, comparison.keeps_setting)
    return differences


class _CheckoutComparison:
    """Fetches the deployed project only if the origins differ in a way that can lose settings."""

    def __init__(self, client: DaemonClient, project: ComposeProject, origin: Mapping[str, Any]) -> None:
        self._client = client
        self._project = project
        self._compose = project.compose
        self._is_other_directory = origin.get("Directory") != project.files.directory

        files = [name.replace("\\", "/") for name in origin.get("Files", ())]
        self._recorded_names: dict[str, str] | None = origin.get("EnvFiles")
        if self._recorded_names is None:  # 0.2.0 recorded only the list of files
            self._compose_files = [name for name in files if name.endswith(_COMPOSE_FILE_ENDINGS)]
            self._were_named = not {*self._compose_files} <= {*COMPOSE_FILE_NAMES}
        else:
            self._compose_files = [name for name in files if name not in self._recorded_names]
            self._were_named = origin.get("Named", False)
        self._env_files = [name for name in files if name not in self._compose_files]

    @cached_property
    def _deployed(self) -> Sections:
        revisions = self._client.get(stack_api_path(self._project.name)).get("Revisions")
        project = revisions[-1]["Project"] if revisions else {"services": {}}
        active = {name: entry for name, entry in project["services"].items() if name not in self._project.inactive}
        return {**project, "services": active}

    @cached_property
    def _new(self) -> Sections:
        return normalize_project(self._compose)

    def describe_other_compose_files(self) -> Iterator[str]:
        files = [*map(self._project.files.relative_name, self._compose.paths)]
        if self._project.files_source not in ("", ".env", "--path") or files == self._compose_files:
            return
        if not (self._were_named or self._is_other_directory or self._project.files_source == "--path"):
            return  # the user has added or removed an override file
        from common.compose.protections import find_removed_protections  # most deploys do not get here

        effects = [f"remove {name}" for name in find_removed_protections(*self._projects_with_path_volumes())]
        added = (name for name in files if name not in self._compose_files)
        effects += [f"add the development settings of {name}" for name in added if name in OVERRIDE_FILE_NAMES]
        if effects:
            flags = " ".join(f"-f {shlex.quote(name)}" for name in self._compose_files)
            setting = shlex.quote(f"COMPOSE_FILE={':'.join(self._compose_files)}")
            yield f"Deploying {', '.join(files)} instead of {', '.join(self._compose_files)} would:"
            yield from (f"  {effect}" for effect in effects)
            yield f"Pass `{flags}`, or store the list with `shoal env set -p {self._project.name} {setting}`."

    def _projects_with_path_volumes(self) -> tuple[Sections, Sections]:
        """Return the deployed and the new project. The new one gets the deployed volumes of its paths, with its own settings."""
        settings = find_project_paths(self._compose).settings
        services = {**self._new["services"]}
        volumes = {**self._new["volumes"]}
        for name, mount in service_mounts(self._deployed):
            if PATH_KEY in mount and name in services:
                services[name] = {**services[name], "volumes": [*(services[name].get("volumes") or ()), mount]}
                volumes[mount["source"]] = {EXTENSION_KEY: settings.get(mount[PATH_KEY])}
        if self._project.keep_orphans and self._is_other_directory:
            services = {**self._deployed["services"], **services}  # the managers keep another directory's services
            volumes = {**self._deployed.get("volumes", {}), **volumes}
        return self._deployed, {"services": services, "volumes": volumes}

    def describe_missing_env_files(self) -> Iterator[str]:
        lost: dict[str, set[str]] = {}
        for file, name in (*self._find_lost_interpolations(), *self._find_lost_environment()):
            lost.setdefault(file, set()).add(name)
        for file, names in lost.items():
            restore = (
                f"Pass `--env-file {shlex.quote(file)}`"
                if file in self._env_files and file != ".env"
                else "Restore the file"
            )
            yield f"Without {file}, these variables would lose their deployed values: {', '.join(sorted(names))}."
            yield f"{restore}, or store its variables with `shoal env import -p {self._project.name} {shlex.quote(file)}`."

    def _find_lost_interpolations(self) -> Iterator[tuple[str, str]]:
        """Yield the file and the name of each variable whose absence changes a setting."""
        if self._project.options.env_files:
            return
        read = {*map(self._project.files.relative_name, self._compose.variables.files)}
        for file in (file for file in self._env_files if file not in read):
            for use in find_variable_uses(self._compose):
                names = [name for name in use.names if self._is_unset(name) and self._came_from(file, name)]
                if names and self._changes_setting(use.path):
                    yield from ((file, name) for name in names)

    def _is_unset(self, name: str) -> bool:
        """An empty shell variable counts, because that is how CI systems pass a secret that does not exist."""
        return not self._compose.env.get(name) and self._compose.variables.layers.source_of(name) != "cluster"

    def _came_from(self, file: str, name: str) -> bool:
        return self._recorded_names is None or name in self._recorded_names.get(file, "").split()

    def _is_ambiguous(self, file: str, name: str) -> bool:
        """Return whether the stored value may be that of another file, because 0.3.0 imported all files into one list."""
        return file != ".env" and any(
            self._came_from(other, name) for other in self._recorded_names or () if other != file
        )

    def keeps_setting(self, path: Sequence[str]) -> bool:
        """Return whether the setting is known to stay the same. Revisions do not show builds or the contents of secrets."""
        deployed = _find_setting(self._deployed, path) if path[0] == "services" else None
        return deployed is not None and deployed == _find_setting(self._new, path)

    def _changes_setting(self, path: Sequence[str]) -> bool:
        deployed = _find_setting(self._deployed, path)
        if deployed is None:  # revisions lack some settings, such as `build`
            return self._recorded_names is not None
        return bool(deployed != _find_setting(self._new, path))

    def _find_deployed_file_values(self, service: str) -> dict[str, Any]:
        """Return the deployed variables that an env file could supply. The service's own `environment` outranks every file."""
        deployed = _find_setting(self._deployed, ("services", service, "environment")) or {}
        own = self._compose["services"][service].get("environment")
        inline = as_key_value_map(own, f"services.{service}.environment")
        return {name: value for name, value in deployed.items() if not inline.get(name)}

    def _find_lost_environment(self) -> Iterator[tuple[str, str]]:
        """Yield the file and the name of each variable that a service got from an `env_file` that is now missing."""
        for service in self._compose["services"]:
            for env_file in find_env_files(service, self._compose):
                file = self._project.files.relative_name(env_file.path)
                was_read = self._is_other_directory if self._recorded_names is None else file in self._recorded_names
                if env_file.is_imported or os.path.exists(env_file.path) or not was_read:
                    continue
                path = ("services", service, "environment")
                for name, value in self._find_deployed_file_values(service).items():
                    is_supplied = name in env_file.stored and not self._is_ambiguous(file, name)
                    is_missing = value and not is_supplied and not name.startswith("COMPOSE_")
                    if is_missing and self._came_from(file, name) and self._changes_setting((*path, name)):
                        yield file, name


def _find_setting(value: Any, path: Sequence[str]) -> Any:
    for key in path:
        value = value.get(key) if isinstance(value, dict) else None
    return value
