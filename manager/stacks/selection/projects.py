"""Groups a stack's services by the files that are deployed together, for the rules about finished jobs.

Services form a `StackProject` if the same file sets declare and enable them. A database that both the application's file and a
restore's file declare is therefore not in the restore's project, and never makes that project count as running.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from common.model import Stack
from common.model.stack import FileSet, StackProject
from manager.stacks.selection.file_sets import list_mentioned_services
from manager.stacks.selection.sources import read_file_sets
from manager.state.vault import Vault

_Indices = tuple[int, ...]  # of file sets


def group_services(sets: Sequence[FileSet], keys: Collection[str]) -> list[StackProject]:
    """The services without a record, such as those of `stack deploy`, form a main project."""
    enabled = [set(each.enabled) for each in sets]
    mentioned = [list_mentioned_services(each.files.values()) for each in sets]
    groups: dict[tuple[_Indices, _Indices], list[str]] = {}
    for key in sorted(keys):
        mentioning = _find_indices(mentioned, key)
        current = tuple(index for index in mentioning if enabled[index])  # a superseded set enables nothing
        groups.setdefault((_find_indices(enabled, key) or mentioning, current), []).append(key)

    projects = []
    for (indices, _), services in groups.items():
        is_in_all_sets = len(sets) > 1 and len(indices) == len(sets)
        is_named = bool(indices) and all(sets[index].is_named for index in indices)
        projects.append(StackProject(services=services, has_named_files=is_named and not is_in_all_sets))
    return projects


def _find_indices(members: Sequence[Collection[str]], key: str) -> _Indices:
    return tuple(index for index, keys in enumerate(members) if key in keys)


def read_projects(stack: Stack | None, vault: Vault) -> list[StackProject]:
    """Return the stack's projects, which versions before 0.8.0 did not record."""
    if stack is None:
        return []
    deployed = stack.current_revision.project.get("services", {}).keys()
    if deployed <= {key for project in stack.projects for key in project.services}:
        return stack.projects
    return group_services(read_file_sets(stack, vault), deployed)
