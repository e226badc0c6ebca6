"""Locates, on this machine, the compose files that a stack's services were deployed from."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from cli.compose.find import ComposeProject
from cli.stack.checkout.repository import locate_in_repository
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
    if "EnabledServices" not in summary:  # managers before 0.7.0 cannot keep another project
        return [ServiceFacts(key) for key in keys]

    origins = {} if is_followed else summary.get("Directories", {})
    separate = {origin for origin in set(origins.values()) if _is_separate_directory(origin, directory)}

    services = []
    for key in keys:
        base = origins[key] if origins.get(key) in separate else directory
        sources = recorded.get(f"services.{key}", {}).get("Sources", ())
        names = (source.get("File", "") for source in sources if source["Kind"] == "compose")
        files = frozenset(os.path.realpath(os.path.join(base, name)) for name in names)
        services.append(ServiceFacts(key, files, has_existing_file=any(map(os.path.isfile, files))))
    return services


def _is_separate_directory(origin: str, directory: str) -> bool:
    """Return whether `origin` has files of its own. If it is missing or is another clone, `directory` stands in for it."""
    if origin == directory or not os.path.isdir(origin):
        return False
    location = locate_in_repository(directory)
    return location is None or location != locate_in_repository(origin)
