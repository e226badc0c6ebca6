"""Finds the paths of a project that its services mount, and their settings under the top-level `x-shoal.paths`."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, NamedTuple

from common.compose.errors import ComposeError
from common.compose.keys import require_compose_map
from common.compose.mount_syntax import bound_device, expand_short_mount_syntax
from common.compose.names import EXTENSION_KEY
from common.compose.values import as_bool, as_list, as_str
from common.composefile.load import MergedComposeFiles
from common.fs.local_files import to_posix_path
from common.project_paths import display_path, path_below
from common.text.suggest import did_you_mean

PATHS_KEY = f"{EXTENSION_KEY}.paths"
MOVED_FROM = "moved_from"
REPLACES = "replaces"
MOVE_SETTINGS = (MOVED_FROM, REPLACES)


class ProjectPaths(NamedTuple):
    """Describes a project's paths (common/project_paths.py).

    `by_source` maps the absolute source of a mount to its path. `writable` includes the mounts of services in inactive profiles.
    `unused_moves` has the settings of renamed paths that no service mounts.
    """

    by_source: dict[str, str]
    writable: list[str]
    settings: dict[str, dict[str, Any]]
    unused_moves: dict[str, dict[str, Any]] = {}
    inactive_services: frozenset[str] = frozenset()

    def describe_unused_moves(self) -> list[str]:
        return [
            f"{PATHS_KEY}.{display_path(path)} is unused: no service mounts that path" for path in self.unused_moves
        ]


def find_project_paths(compose: MergedComposeFiles) -> ProjectPaths:
    """Return the paths that are relative, start with `~`, or are inside the project directory. Raises ComposeError."""
    by_source: dict[str, str] = {}
    writable: set[str] = set()
    for service in (*compose.declared_services.values(), *compose["services"].values()):
        with suppress(ComposeError):  # normalization reports the errors of active services
            for source, is_writable in list_host_mounts(service, compose):
                path = _project_path(source, compose)
                if path is None:
                    continue
                path = by_source.setdefault(compose.resolve_mount_source(source), path)
                if is_writable:
                    writable.add(path)

    settings = _parse_settings(compose, by_source)
    used = {path: options for path, options in settings.items() if _overlaps(path, by_source.values())}
    unused = {path: options for path, options in settings.items() if path not in used}
    inactive = frozenset(compose.declared_services).difference(compose["services"])
    return ProjectPaths(by_source, sorted(writable), used, unused, inactive)


def list_host_mounts(service: dict[str, Any], compose: MergedComposeFiles) -> Iterator[tuple[str, bool]]:
    """Yield the host path of each mount that has one, and whether the mount is writable."""
    for value in as_list(service.get("volumes"), ""):
        mount = expand_short_mount_syntax(value, "")
        source = as_str(mount.get("source"), "")
        if mount.get("type") == "volume":
            source = bound_device(compose["volumes"].get(source, {}), "")
        elif mount.get("type") != "bind":
            continue
        yield source, not as_bool(mount.get("read_only"), "")


def _project_path(source: str, compose: MergedComposeFiles) -> str | None:
    """Return the project path that a mount's source refers to, or None for a path on the node."""
    if source in ("", "/") or source.endswith(".sock"):
        return None
    absolute = compose.resolve_mount_source(source)
    if absolute == compose.directory or absolute.startswith(compose.directory + os.sep):
        return to_posix_path(os.path.relpath(absolute, compose.directory))
    if source.startswith("/") or os.path.isabs(source):
        return None
    return posixpath.normpath(to_posix_path(source))


def _overlaps(path: str, others: Iterable[str]) -> bool:
    return any(path_below(path, other) is not None or path_below(other, path) is not None for other in others)


def _parse_settings(compose: MergedComposeFiles, by_source: dict[str, str]) -> dict[str, dict[str, Any]]:
    settings = {}
    for source, options in require_compose_map(compose.extension.get("paths"), PATHS_KEY).items():
        where = f"{PATHS_KEY}.{source}"
        path = by_source.get(compose.resolve_mount_source(source)) or _project_path(source, compose)
        is_move = isinstance(options, dict) and any(setting in options for setting in MOVE_SETTINGS)
        # An outer or inner path may still have a volume.
        if path is None or not (is_move or _overlaps(path, by_source.values())):
            hint = did_you_mean(source, [display_path(path) for path in by_source.values()])
            raise ComposeError(where, f"no service mounts the project path {source}{hint}")
        settings[path] = require_compose_map(options, where)
    return settings
