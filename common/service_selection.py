"""Decides which of a stack's deployed services a command covers if it names none. Services are identified by compose key.

Each service is one of these:

- *enabled* by the command's files and profiles;
- part of *another project*: it is linked to the command by no compose file and no service, and one of its files still exists.
  A service that has moved out of its files is no link;
- *unselected*: its profile is inactive, or it has left the files.

Commands leave another project alone. They cover unselected services. manager/state/services/rerun_decision.py decides which
jobs run again.

Only a client can tell which files exist, so it sends the result to the managers. For clients of any release, those also keep the
orphans of a development node and the services of another directory with the same name.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple


class ProjectFacts(NamedTuple):
    """Describes a command's project. Without `files`, it stands for the whole stack."""

    enabled: frozenset[str]
    inactive: frozenset[str] = frozenset()
    files: frozenset[str] = frozenset()


class ServiceFacts(NamedTuple):
    key: str
    files: frozenset[str] = frozenset()  # the compose files that supplied its settings, if they were recorded
    has_existing_file: bool = False
    declaring_files: frozenset[str] = frozenset()  # those of `files` that still declare it


class ServiceSelection(NamedTuple):
    """Partitions the deployed services."""

    enabled: frozenset[str]
    unselected: frozenset[str]
    other_project: frozenset[str]


def select_services(project: ProjectFacts, deployed: Sequence[ServiceFacts]) -> ServiceSelection:
    keys = frozenset(service.key for service in deployed)
    other_project = _find_other_project(project, deployed)
    unselected = keys - project.enabled - other_project
    return ServiceSelection(keys & project.enabled, unselected, other_project)


def _find_other_project(project: ProjectFacts, deployed: Sequence[ServiceFacts]) -> frozenset[str]:
    if not project.files:
        return frozenset()

    declared = project.enabled | project.inactive
    own_files = set(project.files)
    unrelated = {service.key: service for service in deployed}
    staying = {service.key for service in deployed if service.key in declared and not _has_moved(service)}
    while linked := [each for each in unrelated.values() if each.key in staying or each.files & own_files]:
        for service in linked:
            own_files |= service.files
            del unrelated[service.key]

    others = {key for key, service in unrelated.items() if service.has_existing_file and key not in declared}
    if others:  # a service without a record, such as one from the dashboard, may belong to either project
        others |= {key for key, service in unrelated.items() if not service.files}
    return frozenset(others)


def _has_moved(service: ServiceFacts) -> bool:
    return service.has_existing_file and not service.declaring_files


def describe_other_project(keys: Iterable[str]) -> str:
    return f"leaving {', '.join(sorted(keys))} alone: deployed from other compose files"


def describe_unselected(keys: Iterable[str]) -> str:
    return f"including services that the files and profiles do not enable: {', '.join(sorted(keys))}"
