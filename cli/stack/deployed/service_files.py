"""Locates, on this machine, the compose files that a stack's services were deployed from."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path, PureWindowsPath
from typing import TYPE_CHECKING, Any

from cli.compose.declared_services import DeclaredServices
from cli.compose.find import BASE_FILE_NAMES, OVERRIDE_FILE_NAMES, ComposeProject
from cli.stack.checkout.repository import locate_in_repository
from common.fs.local_git import find_work_tree
from common.service_selection import ProjectFacts, ServiceFacts

if TYPE_CHECKING:
    from common.responses.stacks import StackSummaryJson

RecordedObjects = Mapping[str, Mapping[str, Any]]  # see `StoredVariables.deployed`


def describe_project(project: ComposeProject) -> ProjectFacts:
    return ProjectFacts(
        enabled=frozenset(project.compose["services"]),
        inactive=frozenset(project.inactive),
        files=frozenset(map(os.path.realpath, project.compose.paths)),
    )


def list_recorded_services(recorded: RecordedObjects) -> set[str]:
    return {owner.removeprefix("services.") for owner in recorded if owner.startswith("services.")}


def describe_service_files(
    keys: Iterable[str],
    recorded: RecordedObjects,
    summary: StackSummaryJson,
    directory: str,
    *,
    is_followed: bool = False,
) -> list[ServiceFacts]:
    """`directory` is that of the command's project. A followed commit has no other directories."""
    origins = {} if is_followed else summary.get("Directories", {})
    names = {key: _list_compose_files(recorded, key) for key in keys}
    bases = {}
    for origin in set(origins.values()):
        deployed_names = {name for key in names if origins.get(key) == origin for name in names[key]}
        bases[origin] = _locate_directory(origin, directory, deployed_names)

    declared = DeclaredServices()
    services = []
    for key in names:
        base = bases.get(origins.get(key, ""), directory)
        files = frozenset(_locate_file(base, name) for name in names[key])
        existing = [*filter(os.path.isfile, files)]
        declaring = frozenset(path for path in existing if declared.may_declare(path, key))
        services.append(ServiceFacts(key, files, has_existing_file=bool(existing), declaring_files=declaring))
    return services


def _locate_file(directory: str, name: str) -> str:
    """Return the file's real path. A default file that is missing may have been renamed to another default name."""
    path = os.path.join(directory, name)
    parent, basename = os.path.split(path)
    candidates = [path]
    for default_names in (BASE_FILE_NAMES, OVERRIDE_FILE_NAMES):
        if basename in default_names:
            candidates += [os.path.join(parent, other) for other in default_names]
    return os.path.realpath(next(filter(os.path.isfile, candidates), path))


def _list_compose_files(recorded: RecordedObjects, key: str) -> list[str]:
    sources = recorded.get(f"services.{key}", {}).get("Sources", ())
    return [source.get("File", "") for source in sources if source["Kind"] == "compose"]


def _locate_directory(origin: str, directory: str, names: Collection[str]) -> str:
    """Return the local directory that stands for `origin`, from which the files `names` were deployed."""
    if origin == directory:
        return directory
    if not os.path.isdir(origin):
        return _find_in_checkout(origin, directory, names)
    location = locate_in_repository(directory)
    is_clone = location is not None and location == locate_in_repository(origin)
    return directory if is_clone else origin


def _find_in_checkout(origin: str, directory: str, names: Collection[str]) -> str:
    """Match the longest ending of another machine's path, such as `monitoring` in /ci/shop/monitoring."""
    root = find_work_tree(Path(directory).resolve()) or directory
    parts = PureWindowsPath(origin).parts[1:]  # accepts both separators
    for start in range(len(parts) + 1):
        candidate = os.path.join(root, *parts[start:])
        if any(os.path.isfile(_locate_file(candidate, name)) for name in names):
            return candidate
    return directory
