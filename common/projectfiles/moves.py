"""Lets a renamed project path keep its volume.

A volume is named after the path that first had it, its stored path. `moved_from` assigns that volume to another path. No data is copied
and no volume is renamed, so replicas, backups and earlier revisions stay valid. Revisions and the managers use only stored paths.
"""

from __future__ import annotations

import copy
import posixpath
from collections.abc import Collection

from common.compose.errors import ComposeError
from common.compose.values import as_str, as_str_list
from common.composefile.project_paths import PATHS_KEY, ProjectPaths
from common.project_paths import display_path, path_below, project_volume_name
from common.projectfiles.deployed import MOVED_TO_KEY, PATH_KEY, DeployedPaths, service_mounts

MOVED_FROM = "moved_from"
REPLACES = "replaces"
MOVE_SETTINGS = (MOVED_FROM, REPLACES)


class PathMoves:
    """Holds the settings `moved_from` and `replaces`. `volumes` lists the stored paths. Raises ComposeError.

    A move from a path without a volume has no effect, so that the same file deploys to a new cluster.
    """

    def __init__(self, stack: str, paths: ProjectPaths, volumes: Collection[str]) -> None:
        self._stored: dict[str, str] = {}
        self._current: dict[str, str] = {}
        self._replaced: dict[str, set[str]] = {}
        for path, settings in paths.settings.items():
            replaced = as_str_list(settings.get(REPLACES), _setting_key(path, REPLACES))
            self._replaced[path] = {posixpath.normpath(old) for old in replaced if old}
            origin = as_str(settings.get(MOVED_FROM), _setting_key(path, MOVED_FROM))
            if origin and posixpath.normpath(origin) in volumes:
                self._add_move(posixpath.normpath(origin), path)

        for path in self._stored:
            if path in volumes and path not in self._current:
                message = (
                    f"{display_path(path)} already has a volume of its own: remove this setting, or delete that volume's data "
                    f"with `shoal volume rm --cluster {project_volume_name(stack, path)}`"
                )
                raise ComposeError(_setting_key(path, MOVED_FROM), message)

    def _add_move(self, origin: str, path: str) -> None:
        if origin in self._current:
            message = f"{display_path(origin)} has already moved to {display_path(self._current[origin])}"
            raise ComposeError(_setting_key(path, MOVED_FROM), f"{message}: remove one of the two settings")
        self._stored[path] = origin
        self._current[origin] = path

    def stored_path(self, path: str) -> str:
        """Return the path after which the volume of `path` is named. Raises ComposeError if another path has that volume."""
        if path in self._current and path not in self._stored:
            owner = self._current[path]
            message = (
                f"the volume of {display_path(path)} now belongs to {display_path(owner)}, but a service still mounts "
                f"{display_path(path)}: change that mount to {display_path(owner)}, or to a new path"
            )
            raise ComposeError(_setting_key(owner, MOVED_FROM), message)
        return self._stored.get(path, path)

    def current_path(self, stored: str) -> str:
        return self._current.get(stored, stored)

    def is_replacement(self, path: str, old: str) -> bool:
        """Return whether the user has accepted that `path`, or a directory around it, starts without the data of `old`."""
        return any(old in replaced for outer, replaced in self._replaced.items() if path_below(outer, path) is not None)

    def mount_keys(self, path: str) -> dict[str, str]:
        """Return the keys that identify the path in a mount of its volume."""
        if path in self._stored:
            return {PATH_KEY: self._stored[path], MOVED_TO_KEY: path}
        return {PATH_KEY: path}

    def with_current_paths(self, deployed: DeployedPaths) -> DeployedPaths:
        """Return the deployed state as if each volume had always belonged to its current path."""
        if not self._current:
            return deployed
        project = copy.deepcopy(deployed.project)
        for _, mount in service_mounts(project):
            if PATH_KEY in mount and mount["type"] == "volume":
                mount[PATH_KEY] = self.current_path(mount[PATH_KEY])
        return deployed._replace(project=project, volumes={self.current_path(path) for path in deployed.volumes})


def without_move_settings(paths: ProjectPaths) -> ProjectPaths:
    """Return the paths with only the settings that affect their content and volumes."""
    settings = {}
    for path, options in paths.settings.items():
        others = {key: value for key, value in options.items() if key not in MOVE_SETTINGS}
        if others or not options:
            settings[path] = others
    return paths._replace(settings=settings)


def _setting_key(path: str, setting: str) -> str:
    return f"{PATHS_KEY}.{display_path(path)}.{setting}"
