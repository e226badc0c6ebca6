"""Remembers the moves of a stack's project volumes (common/projectfiles/path_history.py).

The record is part of the volume's placement, so it lasts as long as the data. It is derived from the mounts of revisions, which all
clients since `moved_from` mark in the same way.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from common.compose.errors import ComposeError
from common.compose.names import Sections
from common.model import Revision, VolumePlacement
from common.project_paths import display_path, path_of_volume
from common.projectfiles.deployed import MOVED_TO_KEY, PATH_KEY, is_path_mount, service_mounts
from common.projectfiles.path_history import PathHistory, assign_volumes, find_moved_paths, original_path
from manager.stacks.plans.plan import DeployRejected
from manager.stacks.revisions import find_stack
from manager.store.base import Change, PutObject, StoreView


class _VolumeMount(NamedTuple):
    """Describes a mount of a project volume. `moved_to` is "" if the client knew of no move."""

    service: str
    stored: str
    moved_to: str


def find_path_histories(view: StoreView, name: str) -> dict[str, PathHistory]:
    """Return the history of each of the stack's project volumes, by stored path."""
    stack = find_stack(view, name)
    revisions = stack.revisions if stack else []
    mounts = {revision.number: [*_volume_mounts(revision.project)] for revision in revisions}

    histories = {}
    for stored, placement in _project_placements(view, name):
        services = {*placement.path_services, *(service for service, _, _ in placement.former_mounts)}
        history = PathHistory(placement.path_history or [original_path(stored)], sorted(services))
        for revision in _unrecorded_revisions(placement, revisions):
            history = _extend_history(history, stored, mounts[revision.number])
        histories[stored] = history
    return histories


def with_path_histories(view: StoreView, name: str, project: Sections, changes: Sequence[Change]) -> list[Change]:
    """Add the record of moved volumes to the changes that deploy `project`, which is empty if they remove the stack."""
    mounts = [*_volume_mounts(project)]
    before = find_path_histories(view, name)
    histories = {stored: _extend_history(history, stored, mounts) for stored, history in before.items()}
    moved_paths = find_moved_paths(histories)

    updated = list(changes)
    for stored, placement in _project_placements(view, name):
        history = histories[stored]
        is_recorded = history == PathHistory(placement.path_history, placement.path_services)
        if history.owner in moved_paths and not is_recorded:
            _record_history(updated, placement, history)
    return updated


def check_moves_respected(view: StoreView, name: str, project: Sections) -> None:
    """Raise DeployRejected if a path would get the wrong volume. Clients before 0.6.0 know only the moves in their compose files."""
    histories = find_path_histories(view, name)
    if not find_moved_paths(histories):
        return

    mounts = [*_volume_mounts(project)]
    users: dict[str, set[str]] = {}
    for mount in mounts:
        users.setdefault(mount.moved_to or mount.stored, set()).add(mount.service)

    stack = find_stack(view, name)
    deployed = {*_volume_mounts(stack.current_revision.project)} if stack else set()
    histories = _with_reverted_moves(histories, deployed)
    assigned = assign_volumes(histories, users, {mount.moved_to: mount.stored for mount in mounts if mount.moved_to})
    for mount in mounts:
        if mount.moved_to or mount in deployed:
            continue
        if problem := _describe_wrong_volume(mount.stored, assigned):
            raise DeployRejected([ComposeError(f"services.{mount.service}.volumes", problem)])


def _with_reverted_moves(
    histories: dict[str, PathHistory], deployed: Collection[_VolumeMount]
) -> dict[str, PathHistory]:
    """Return each volume that is only mounted at its original path to that path. Older clients do not mark a reverted move."""
    moved = {mount.stored for mount in deployed if mount.moved_to}
    unmoved = {mount.stored for mount in deployed if mount.stored in histories} - moved
    return histories | {stored: histories[stored].with_owner(original_path(stored)) for stored in unmoved}


def _describe_wrong_volume(path: str, assigned: dict[str, str]) -> str:
    shown = display_path(path)
    if assigned.get(path, path) != path:
        setting = f"x-shoal: {{paths: {{{shown}: {{moved_from: {display_path(assigned[path])}}}}}}}"
        return f"{shown} would start without its data: upgrade the client, or add `{setting}`"
    for owner, stored in assigned.items():
        if stored == path and owner != original_path(path):
            return f"the volume of {shown} now belongs to {display_path(owner)}: upgrade the client, or use a new path"
    return ""


def _unrecorded_revisions(placement: VolumePlacement, revisions: Sequence[Revision]) -> list[Revision]:
    """Include those of older managers, but not those that mounted a deleted volume of the same name."""
    earlier = () if placement.path_history else revisions[:-1]
    return [*(revision for revision in earlier if revision.at >= placement.created_at), *revisions[-1:]]


def _extend_history(history: PathHistory, stored: str, mounts: Collection[_VolumeMount]) -> PathHistory:
    own = [mount for mount in mounts if mount.stored == stored]
    paths = {mount.moved_to for mount in own if mount.moved_to}
    if history.owner in paths:  # after a partial deploy, other services still have an earlier path
        paths.difference_update(history.paths)
    for path in sorted(paths):
        history = history.with_owner(path)
    return history._replace(services=sorted({*history.services, *(mount.service for mount in own)}))


def _record_history(changes: list[Change], placement: VolumePlacement, history: PathHistory) -> None:
    """Replace any other change of the placement, because a transaction writes each object once."""
    for change in changes:
        if isinstance(change.object, VolumePlacement) and change.object.id == placement.id:
            placement = change.object
            changes.remove(change)
            break
    changes.append(PutObject(replace(placement, path_history=[*history.paths], path_services=[*history.services])))


def _project_placements(view: StoreView, name: str) -> Iterator[tuple[str, VolumePlacement]]:
    for placement in view.find(VolumePlacement, "project", name):
        stored = path_of_volume(name, placement.spec.name)
        if stored is not None and not placement.pending_removal:
            yield stored, placement


def _volume_mounts(project: Sections) -> Iterator[_VolumeMount]:
    for service, mount in service_mounts(project):
        if is_path_mount(mount) and mount["type"] == "volume":
            yield _VolumeMount(service, mount[PATH_KEY], str(mount.get(MOVED_TO_KEY, "")))
