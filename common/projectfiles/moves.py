"""Lets a renamed project path keep its volume.

`moved_from` assigns a volume to another path, and the stack remembers that (path_history.py). No data is copied and no volume is renamed,
so replicas, backups and earlier revisions stay valid. Revisions and the managers identify volumes by their stored paths.
"""

from __future__ import annotations

import copy
import posixpath
from collections.abc import Iterator

from common.compose.errors import ComposeError
from common.compose.names import Sections
from common.compose.values import as_str, as_str_list
from common.composefile.project_paths import MOVE_SETTINGS, MOVED_FROM, PATHS_KEY, REPLACES, ProjectPaths
from common.project_paths import DATA_PATH, display_path, path_below, project_volume_name
from common.projectfiles.deployed import (
    MOVED_TO_KEY,
    PATH_KEY,
    REPLACES_KEY,
    DeployedPaths,
    host_source,
    service_mounts,
)
from common.projectfiles.path_history import (
    PathHistory,
    PathUsers,
    assign_volumes,
    choose_stored_path,
    find_moved_paths,
    find_users,
    is_mounted,
    original_path,
)


class PathMoves:
    """Combines the settings `moved_from` and `replaces` with the moves that the stack remembers. Raises ComposeError.

    A move from a path without a volume has no effect, so that the same file deploys to a new cluster.
    """

    def __init__(self, stack: str, project: Sections, paths: ProjectPaths, deployed: DeployedPaths) -> None:
        self._stack = stack
        self._users = _find_path_users(project, paths)
        self._origins: dict[str, str] = {}
        self._replaced: dict[str, set[str]] = {}
        for path, settings in {**paths.unused_moves, **paths.settings}.items():
            replaced = as_str_list(settings.get(REPLACES), _setting_key(path, REPLACES))
            self._replaced[path] = {posixpath.normpath(old) for old in replaced if old}
            if origin := as_str(settings.get(MOVED_FROM), _setting_key(path, MOVED_FROM)):
                self._origins[path] = posixpath.normpath(origin)

        self._histories = {stored: self._read_history(stored, deployed) for stored in sorted(deployed.volumes)}
        self._remembered = find_moved_paths(deployed.histories)
        self._declared: dict[str, str] = {}  # the stored path for each `moved_from` that is in effect
        self._vacated: dict[str, str] = {}  # the new path for each path whose services lose its volume in this deploy
        moved = [path for path in paths.settings if path in self._origins]
        for path in sorted(moved, key=lambda path: not is_mounted(path, self._users)):
            self._declare_move(path)
        for path in self._declared:
            self._check_no_volume_hidden(path)

        self._stored = assign_volumes(self._histories, self._users, self._declared)
        self._current = {stored: path for path, stored in self._stored.items()}

    def _read_history(self, stored: str, deployed: DeployedPaths) -> PathHistory:
        """Leave out the earlier paths that are declared to start without this volume."""
        history = deployed.histories.get(stored) or PathHistory([original_path(stored)])
        earlier = [path for path in history.paths[:-1] if not self.is_replacement(path, history.owner)]
        return history._replace(paths=[*earlier, history.owner])

    def _declare_move(self, path: str) -> None:
        stored = self._find_origin_volume(path)
        if not stored:
            return
        history = self._histories[stored]
        is_origin_reused = history.owner in self._users and history.owner not in self._origins
        if is_origin_reused and not is_mounted(path, self._users):
            return  # the mount has returned to the old path
        if is_origin_reused and self._find_own_volumes(path) and history.owner != path:
            return  # this cluster was first deployed after the move

        if other := next((other for other, taken in self._declared.items() if taken == stored), ""):
            if not is_mounted(path, self._users):
                return  # an earlier step of a chain of moves
            message = f"{display_path(self._origins[path])} has already moved to {display_path(other)}"
            raise ComposeError(_setting_key(path, MOVED_FROM), f"{message}: remove one of the two settings")

        self._declared[path] = stored
        if path not in history.paths and self._may_expect_old_data(history):
            self._vacated[history.owner] = path

    def _may_expect_old_data(self, history: PathHistory) -> bool:
        """Return False if the services that mount the old path are known to have never had its volume."""
        users = find_users(history.owner, self._users)
        return not users or not history.services or history.was_mounted_by(users)

    def _find_origin_volume(self, path: str) -> str:
        """Return the stored path of the volume that `moved_from` refers to, or "". A path that was reused has had several."""
        for origin in self._follow_origins(path):
            ranks = {
                stored: self._rank_volume(history, origin, path)
                for stored, history in self._histories.items()
                if origin in (stored, *history.paths)
            }
            if ranks:
                return max(ranks, key=ranks.__getitem__)
        return ""

    def _rank_volume(self, history: PathHistory, origin: str, path: str) -> tuple[bool, ...]:
        has_arrived = history.owner == path
        has_same_service = history.was_mounted_by(find_users(path, self._users))
        return has_arrived, has_same_service, history.owner == origin

    def _follow_origins(self, path: str) -> list[str]:
        """Return the path's earlier names, latest first. The cluster may have skipped the commits that used some of them."""
        origins = [self._origins[path]]
        while not is_mounted(origins[-1], self._users):
            earlier = self._origins.get(origins[-1])
            if not earlier or earlier in origins:
                break
            origins.append(earlier)
        return origins

    def _find_own_volumes(self, path: str) -> list[str]:
        return [stored for stored, history in self._histories.items() if history.owner == path]

    def _check_no_volume_hidden(self, path: str) -> None:
        own = self._find_own_volumes(path)
        if own and not any(stored in own for stored in self._declared.values()):
            message = (
                f"{display_path(path)} already has a volume of its own: remove this setting, or delete that volume's data "
                f"with `shoal volume rm --cluster {project_volume_name(self._stack, own[0])}`"
            )
            raise ComposeError(_setting_key(path, MOVED_FROM), message)

    def with_unused_moves(self, paths: ProjectPaths) -> ProjectPaths:
        """Also count a move as unused if only an outer directory is mounted, and the path has no volume to include there."""
        moved = [path for path in paths.settings if path in self._origins or self._replaced[path]]
        unused = [path for path in moved if path not in self._stored and not is_mounted(path, self._users)]
        return paths._replace(
            settings={path: options for path, options in paths.settings.items() if path not in unused},
            unused_moves=paths.unused_moves | {path: paths.settings[path] for path in unused},
        )

    def stored_path(self, path: str) -> str:
        """Return the path after which the volume of `path` is named. Raises ComposeError if this deploy moves that volume away."""
        if path in self._stored:
            return self._stored[path]
        if owner := self._vacated.get(path):
            message = (
                f"the volume of {display_path(path)} now belongs to {display_path(owner)}, but a service still mounts "
                f"{display_path(path)}: change that mount to {display_path(owner)}, or to a new path with the setting "
                f"`{REPLACES}: {display_path(path)}`"
            )
            raise ComposeError(_setting_key(owner, MOVED_FROM), message)
        return choose_stored_path(path, self._histories)

    def current_path(self, stored: str) -> str:
        """Return the volume's path after this deploy, or "" if another volume has returned to that path."""
        if stored in self._histories:
            return self._current.get(stored, "")
        return original_path(stored)

    def deployed_path(self, stored: str) -> str:
        """Return the volume's path before this deploy."""
        return self._histories[stored].owner if stored in self._histories else stored

    def has_had_path(self, stored: str, path: str) -> bool:
        return stored in self._histories and path in self._histories[stored].paths

    def is_replacement(self, path: str, old: str) -> bool:
        """Return whether the user has accepted that `path`, or a directory around it, starts without the data of `old`."""
        return any(old in replaced for outer, replaced in self._replaced.items() if path_below(outer, path) is not None)

    def mount_keys(self, path: str) -> dict[str, str | list[str]]:
        """Return the keys that describe the path in a mount of its volume."""
        stored = self.stored_path(path)
        keys: dict[str, str | list[str]] = {PATH_KEY: stored}
        if stored != path or path in self._remembered:
            keys[MOVED_TO_KEY] = path
        if replaced := self._replaced.get(path):
            keys[REPLACES_KEY] = sorted(replaced)
        return keys

    def describe_reused_paths(self, planned: Sections) -> Iterator[str]:
        """Yield a note for each path that gets a new volume because its earlier one has moved."""
        for stored, content in DeployedPaths(planned).contents().items():
            if content.kind != DATA_PATH or stored in self._histories:
                continue
            path = original_path(stored)
            for owner, earlier in self._stored.items():
                if path in self._histories[earlier].paths:
                    yield f"{display_path(path)} gets a new volume: its earlier data has moved to {display_path(owner)}"

    def with_current_paths(self, deployed: DeployedPaths) -> DeployedPaths:
        """Return the deployed state as if each volume had always belonged to its current path."""
        if all(self.current_path(stored) == stored for stored in (*deployed.volumes, *deployed.unplaced)):
            return deployed
        project = copy.deepcopy(deployed.project)
        for _, mount in service_mounts(project):
            if PATH_KEY in mount and mount["type"] == "volume":
                mount[PATH_KEY] = self.current_path(mount[PATH_KEY])
        return deployed._replace(
            project=project,
            volumes=set(self._stored),
            unplaced={original_path(stored) for stored in deployed.unplaced},
            former_contents={original_path(stored): each for stored, each in deployed.former_contents.items()},
        )


def _find_path_users(project: Sections, paths: ProjectPaths) -> PathUsers:
    """A path that only services in inactive profiles mount has an empty entry."""
    users: dict[str, set[str]] = {path: set() for path in paths.by_source.values()}
    for service, mount in service_mounts(project):
        if path := paths.by_source.get(host_source(project, mount)):
            users[path].add(service)
    return users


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
