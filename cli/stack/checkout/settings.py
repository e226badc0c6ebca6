"""Splits a project into settings, and finds those that a deploy changes."""

from __future__ import annotations

import posixpath
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from common.compose.errors import ComposeError
from common.compose.names import EXTENSION_KEY, PINNED_NODE_KEY, Sections
from common.compose.spelling import with_current_key_names
from common.compose.values import as_key_value_map
from common.compose.variables import PROJECT_TEMPLATE
from common.composefile.contents import SECTIONS
from common.composefile.load import MergedComposeFiles
from common.composefile.normalize import normalize_project
from common.composefile.project_paths import find_project_paths
from common.notation.renamed import MOUNT_LABELS, SERVICE_LABELS
from common.project_paths import display_path
from common.projectfiles.deployed import MOVED_TO_KEY, PATH_KEY, host_source, service_mounts

_PAIR_KEYS = ("environment", "labels", "args", "sysctls", "annotations")  # a list of NAME=VALUE, or a map
_UNDEPLOYED_KEYS = ("develop", "profiles", PINNED_NODE_KEY)


class Setting(NamedTuple):
    """Names a setting, such as ("services.web", "deploy.replicas"). The empty key stands for the whole object."""

    owner: str
    key: str = ""

    @classmethod
    def from_path(cls, path: Sequence[str]) -> Setting:
        if len(path) == 1:
            return cls(PROJECT_TEMPLATE, path[0])
        return cls(".".join(path[:2]), ".".join(path[2:]))

    def __str__(self) -> str:
        if self.owner == PROJECT_TEMPLATE:
            return self.key

        key = self.key
        prefix = "labels." if self.owner.startswith("volumes.") else "deploy.labels."
        if key.startswith(prefix):
            key = prefix + SERVICE_LABELS.current_name(MOUNT_LABELS.current_name(key.removeprefix(prefix)))
        return f"{self.owner}.{key}".removesuffix(".")

    @property
    def service(self) -> str:
        """The name of the service that the setting belongs to, or ""."""
        section, _, name = (self.key if self.owner == PROJECT_TEMPLATE else self.owner).partition(".")
        return name if section == "services" else ""


def flatten_project(sections: Sections, extension: Mapping[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the values by object and key. A list counts as one value.

    Labels have their stored names, because revisions record these keys.
    """
    objects = {PROJECT_TEMPLATE: dict(_flatten({EXTENSION_KEY: extension}))}
    for section, entries in with_current_key_names(sections).items():
        for name, entry in entries.items():
            deployed = {key: value for key, value in entry.items() if key not in _UNDEPLOYED_KEYS}
            objects[f"{section}.{name}"] = {"": True, **dict(_flatten(deployed))}
    return objects


def _flatten(entry: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for key, given in entry.items():
        value = given
        if key in _PAIR_KEYS:
            with suppress(ComposeError):  # the deploy reports it
                value = as_key_value_map(given, key)
        if isinstance(value, dict):
            yield from _flatten(value, f"{prefix}{key}.")
        else:
            yield f"{prefix}{key}", value


class SettingChanges:
    """Compares a revision's project, which was deployed from `directory`, with the loaded one. Raises ComposeError."""

    def __init__(self, deployed: Sections, directory: str, compose: MergedComposeFiles) -> None:
        built = {name for name, service in compose["services"].items() if service.get("build")}
        deployed, deployed_paths = _split_path_volumes(with_current_key_names(deployed))
        self._old = _flatten_comparable(deployed, deployed_paths, directory, built)

        new = with_current_key_names(normalize_project(compose))
        self._new = _flatten_comparable(new, find_project_paths(compose).settings, compose.directory, built)

    def list_deployed_objects(self) -> list[str]:
        return [*self._old]

    def find_deployed(self, setting: Setting) -> dict[str, Any]:
        """Return the deployed values at and below the setting, by key."""
        return _select(self._old, setting)

    def find_changed(self, setting: Setting) -> list[Setting]:
        """Return the changes at and below the setting."""
        old = _select(self._old, setting)
        new = _select(self._new, setting)
        return [Setting(setting.owner, key) for key in old | new if old.get(key, ...) != new.get(key, ...)]

    def removes(self, setting: Setting) -> bool:
        return bool(self.find_deployed(setting)) and not _select(self._new, setting)

    def keeps(self, setting: Setting) -> bool:
        """Return whether the setting is known to stay the same. Revisions do not show builds or the contents of secrets."""
        has_content = setting.owner.startswith(SECTIONS)
        return not has_content and bool(self.find_deployed(setting)) and not self.find_changed(setting)


def _select(objects: Mapping[str, Mapping[str, Any]], setting: Setting) -> dict[str, Any]:
    prefix = f"{setting.key}." if setting.key else ""
    return {key: value for key, value in objects.get(setting.owner, {}).items() if f"{key}.".startswith(prefix)}


def _split_path_volumes(project: Sections) -> tuple[Sections, dict[str, dict[str, Any]]]:
    """Return the project without the volumes of its paths, and their options by path."""
    volumes = {**project.get("volumes", {})}
    options = {}
    for _, mount in service_mounts(project):
        if PATH_KEY in mount and mount["source"] in volumes:
            options[_project_path(mount)] = volumes.pop(mount["source"]).get(EXTENSION_KEY, {})
    return {**project, "volumes": volumes}, options


def _flatten_comparable(
    project: Sections, paths: Mapping[str, Mapping[str, Any]], directory: str, built: set[str]
) -> dict[str, dict[str, Any]]:
    """Leave out what depends on the project's directory, or on the builds and uploads that follow the comparison."""
    services = {}
    for name, service in project["services"].items():
        omitted = ("build", "image") if name in built else ()
        services[name] = {key: value for key, value in service.items() if key not in omitted}
        if service.get("volumes"):
            services[name]["volumes"] = [_describe_mount(project, mount, directory) for mount in service["volumes"]]

    options = {
        display_path(path): {key: value for key, value in settings.items() if key != "content"}
        for path, settings in paths.items()
    }
    return flatten_project({**project, "services": services}, {"paths": options})


def _describe_mount(project: Sections, mount: Any, directory: str) -> object:
    if not isinstance(mount, dict):
        return mount
    if PATH_KEY in mount:
        _, _, below = mount.get("volume", {}).get("subpath", "").partition("/")
        path = posixpath.join(_project_path(mount), below)
    else:
        source = f"{host_source(project, mount)}/".replace("\\", "/")
        prefix = f"{directory}/".replace("\\", "/")
        if not source.startswith(prefix):
            return mount
        path = source.removeprefix(prefix)
    return posixpath.normpath(path), mount.get("target"), bool(mount.get("read_only"))


def _project_path(mount: Mapping[str, Any]) -> str:
    return str(mount.get(MOVED_TO_KEY, mount[PATH_KEY]))
