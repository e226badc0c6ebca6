"""Finds the running services that a command would remove although a file that it does not read still declares them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence

from cli.compose.find import ProjectFiles
from cli.names.dependencies import find_dependencies
from cli.names.services import Service, compose_service_name
from common.service_selection import ProjectFacts, ServiceFacts

UnreadDeclarations = Mapping[str, frozenset[str]]  # the paths of the unread files that declare each service


def find_unread_declarations(
    project: ProjectFacts,
    deployed: Sequence[ServiceFacts],
    services: Sequence[Service],
    fetch_stopped_ids: Callable[[], Collection[str]],
) -> UnreadDeclarations:
    """Return those of the running services, and of the services that they depend on."""
    declared = project.enabled | project.inactive
    unread = {each.key: each.declaring_files - project.files for each in deployed if each.key not in declared}
    candidates = [service for service in services if unread.get(compose_service_name(service))]
    if not candidates or not project.files:
        return {}

    stopped = fetch_stopped_ids()
    running = [service for service in candidates if service["ID"] not in stopped]
    needed = find_dependencies(running, candidates, only_blocking=False)
    return {key: unread[key] for key in map(compose_service_name, (*running, *needed))}


def describe_declaring_files(declarations: UnreadDeclarations, keys: Collection[str], directory: str) -> str:
    """Return a clause such as "which compose.yaml still declares"."""
    paths = sorted({path for key in keys for path in declarations[key]})
    names = ProjectFiles.from_paths(directory, paths).names
    verb = "declares" if len(names) == 1 else "declare"
    return f"which {' and '.join(names)} still {verb}"
