"""Stops a deploy that would mount a new, empty project path in place of a service's data: at its target, above it or below it."""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Collection, Iterator
from functools import cache
from typing import NamedTuple

from common.compose.errors import ComposeError
from common.compose.names import Sections
from common.composefile.project_paths import MOVED_FROM, REPLACES, ProjectPaths
from common.project_paths import FILES, SEED, display_path, path_below, project_volume_name
from common.projectfiles.comparison import CheckFiles
from common.projectfiles.deployed import (
    PATH_KEY,
    DataMount,
    DeployedPaths,
    Mount,
    data_mounts,
    host_source,
    service_mounts,
)
from common.projectfiles.moves import PathMoves
from common.projectfiles.usage import TRACKED, fetch_usage


class _Replacement(NamedTuple):
    """Describes data that a service would no longer see. `can_move` means that `old` is a whole volume that no path needs."""

    service: str
    mount: DataMount
    old: str
    new: str
    can_move: bool


def check_data_not_replaced(
    stack: str, planned: Sections, paths: ProjectPaths, deployed: DeployedPaths, moves: PathMoves, check: CheckFiles
) -> None:
    """Raise ComposeError if the rewritten project leaves data behind, and no setting accepts that. Blocking."""

    @cache
    def may_hold_data(root: str, subpath: str) -> bool:
        return root not in deployed.volumes or fetch_usage(check, project_volume_name(stack, root), subpath) != TRACKED

    finder = _ReplacementFinder(planned, paths, deployed, moves)
    found = [*finder.find_replaced_volumes(), *finder.find_replaced_host_data()]
    unaccepted = [each for each in found if not _is_accepted(each, moves)]
    refused = {(each.old, each.new): each for each in unaccepted if may_hold_data(each.mount.root, each.mount.subpath)}
    if refused:
        replacements = list(refused.values())
        raise ComposeError(f"services.{replacements[0].service}.volumes", _describe_replacements(replacements))


def _is_accepted(replacement: _Replacement, moves: PathMoves) -> bool:
    """Return whether `replaces` names the old path, or the stored path as versions before 0.6.0 advised."""
    root = replacement.mount.root
    subpath = "" if replacement.can_move else replacement.mount.subpath
    return any(moves.is_replacement(replacement.new, old) for old in (replacement.old, _join(root, subpath)))


class _ReplacementFinder:
    def __init__(self, planned: Sections, paths: ProjectPaths, deployed: DeployedPaths, moves: PathMoves) -> None:
        self._planned = planned
        self._services = planned["services"]
        self._paths = paths
        self._deployed = deployed
        self._moves = moves
        self._before = [*data_mounts(deployed.project), *deployed.former_mounts]
        self._after: dict[str, list[DataMount]] = {}
        for mount in data_mounts(planned):
            self._after.setdefault(mount.service, []).append(mount)

        known_services = {*deployed.project.get("services", {}), *(mount.service for mount in self._before)}
        self._new_services = sorted(self._after.keys() - known_services)
        self._places_with_data = {(mount.root, mount.subpath) for mount in self._before}
        self._places_with_data.update((root, "") for root in deployed.volumes)

    def find_replaced_volumes(self) -> Iterator[_Replacement]:
        for old in self._before:
            if old.root not in self._deployed.volumes:
                continue
            for service in self._find_successors(old):
                yield from self._find_replacements(service, old)

    def find_replaced_host_data(self) -> Iterator[_Replacement]:
        """Find directories on nodes that host_data.py cannot match, because the path has another name now."""
        for service, mount in service_mounts(self._deployed.project):
            source = host_source(self._deployed.project, mount)
            if source not in self._deployed.host_paths:
                continue
            old = DataMount(service, _target_of(mount), source, subpath="")
            for replacement in self._find_replacements(service, old):
                if self._paths.settings.get(replacement.new, {}).get("content") not in (SEED, FILES):
                    yield replacement._replace(can_move=False)

    def _find_replacements(self, service: str, old: DataMount) -> Iterator[_Replacement]:
        """Yield the new path that covers the old target, or else those that stand in for parts of it."""
        if path := self._find_empty_path(service, old.target):
            if not self._has_moved_within_mount(service, old, path):
                yield self._build_replacement(service, old, path)
            return
        if self._is_still_mounted(service, old):
            return  # a mount that is added inside it is not a rename

        for new in self._after.get(service, ()):
            if self._replaces_part(old, new) and (path := self._find_empty_path(service, new.target)):
                # `moved_from` would put the data at the wrong depth.
                yield _Replacement(service, old, self._deployed_path(old), path, can_move=False)

    def _has_moved_within_mount(self, service: str, old: DataMount, path: str) -> bool:
        """Return whether the service saw the volume at `path` in an outer mount, such as `.`, and now sees it at its new path."""
        new_path = self._moves.current_path(old.root)
        if not new_path or not self._moves.has_had_path(old.root, path):
            return False
        target = _join(old.target, posixpath.relpath(f"/{new_path}", f"/{path}"))
        moved = old._replace(target=target)
        return moved not in self._before and moved._replace(service=service) in self._after[service]

    def _deployed_path(self, mount: DataMount) -> str:
        return _join(self._moves.deployed_path(mount.root), mount.subpath)

    def _is_still_mounted(self, service: str, old: DataMount) -> bool:
        mount = self._find_covering_mount(service, old.target)
        return old.root in (mount.get(PATH_KEY), host_source(self._planned, mount))

    def _replaces_part(self, old: DataMount, new: DataMount) -> bool:
        """Return whether `new` mounts something else where the service saw a subdirectory of `old`."""
        part = path_below(old.target, new.target)
        if not part or (new.root, new.subpath) == (old.root, posixpath.join(old.subpath, part)):
            return False
        if old.root == "." and _join(self._moves.current_path(new.root), new.subpath) == _join(".", old.subpath, part):
            return False  # the same path, which takes its files to its own volume (project_root.py)
        former_targets = [mount.target for mount in self._before if mount.service == old.service]
        return _find_innermost([old.target, *former_targets], new.target) == old.target

    def _find_successors(self, old: DataMount) -> list[str]:
        """Return the mount's service, or the services that it may have been renamed to."""
        if old.service in self._services:
            return [old.service]
        if self._is_still_written(old.root):
            return []
        return [name for name in self._new_services if any(_is_overlapping(old, new) for new in self._after[name])]

    def _is_still_written(self, root: str) -> bool:
        return self._moves.current_path(root) in self._paths.writable

    def _find_covering_mount(self, service: str, target: str) -> Mount:
        """Return the planned mount that supplies `target`, or {}."""
        mounts = self._services.get(service, {}).get("volumes") or ()
        by_target: dict[str, Mount] = {_target_of(mount): mount for mount in mounts}
        return by_target.get(_find_innermost(by_target, target), {})

    def _find_empty_path(self, service: str, target: str) -> str:
        """Return the project path that the service would have at `target`, or "" unless that path is new."""
        innermost = _target_of(self._find_covering_mount(service, target))
        new = next((mount for mount in self._after.get(service, ()) if mount.target == innermost), None)
        if new is None:
            return ""

        subpath = f"{new.subpath}/{path_below(new.target, target)}".strip("/")
        if (new.root, subpath) in self._places_with_data:
            return ""
        return _join(self._moves.current_path(new.root), subpath)

    def _build_replacement(self, service: str, old: DataMount, path: str) -> _Replacement:
        """Describe the change as a rename of the whole volume, if it is one."""
        new_root = path.removesuffix(f"/{old.subpath}")
        is_whole_volume = not old.subpath or new_root != path
        if is_whole_volume and not self._is_still_written(old.root):
            return _Replacement(service, old, self._moves.deployed_path(old.root), new_root, can_move=True)
        return _Replacement(service, old, self._deployed_path(old), path, can_move=False)


def _target_of(mount: Mount) -> str:
    return posixpath.normpath(str(mount.get("target", "")))


def _find_innermost(targets: Collection[str], path: str) -> str:
    """Return the longest of the targets that contain `path`, or ""."""
    return max((target for target in targets if path_below(target, path) is not None), key=len, default="")


def _is_overlapping(old: DataMount, new: DataMount) -> bool:
    return path_below(old.target, new.target) is not None or path_below(new.target, old.target) is not None


def _describe_replacements(replacements: Collection[_Replacement]) -> str:
    sentences = [
        f"{_show(each.new)} would start without the data of {_show(each.old)}, "
        f"which {each.mount.service} has at {each.mount.target}"
        for each in replacements
    ]
    if movable := [each for each in replacements if each.can_move]:
        sentences.append(f"To keep the data, add {_format_moves(movable)} at the top level")
    if others := dict.fromkeys(_show(each.old) for each in replacements if not each.can_move):
        sentences.append(f"To keep the data, mount {', '.join(others)} as before")
    sentences.append(f"To start without it, add {_format_settings(REPLACES, replacements)}, which deletes nothing")
    return ". ".join(sentences)


def _format_moves(moves: Collection[_Replacement]) -> str:
    """Only the user knows the pairs if several renamed services mount the same target. A wrong one gives a service another's data."""
    if len({each.old for each in moves}) == len({each.new for each in moves}) == len(moves):
        return _format_settings(MOVED_FROM, moves)
    return f"`x-shoal: {{paths: {{NEW_PATH: {{{MOVED_FROM}: OLD_PATH}}}}}}` for each renamed path"


def _format_settings(setting: str, replacements: Collection[_Replacement]) -> str:
    old_paths: dict[str, list[str]] = {}
    for each in replacements:
        old_paths.setdefault(each.new, []).append(_quote(each.old))

    entries = []
    for path, old in old_paths.items():
        is_list = setting == REPLACES and len(old) > 1
        value = f"[{', '.join(old)}]" if is_list else old[0]
        entries.append(f"{_quote(path)}: {{{setting}: {value}}}")
    return f"`x-shoal: {{paths: {{{', '.join(entries)}}}}}`"


def _quote(path: str) -> str:
    """Return the path as a YAML scalar."""
    shown = _show(path)
    return shown if re.fullmatch(r"[\w./-]+", shown) else json.dumps(shown, ensure_ascii=False)


def _show(path: str) -> str:
    return path if posixpath.isabs(path) else display_path(path)


def _join(*parts: str) -> str:
    return posixpath.normpath("/".join(parts))
