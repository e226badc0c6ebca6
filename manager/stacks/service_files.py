"""Tracks the services that mount another version of a secret or config than their stack's project has under that key.

A project has one version for each key. A service that a deploy leaves alone keeps the version that it has, which can be an earlier
one or that of another compose file. Revisions record these exceptions, so that a rollback restores them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, NamedTuple

from msgspec.structs import replace

from common.compose.used_resources import find_used_resources
from common.model import Deployment
from common.model.stack import VariableTemplate


class FileUse(NamedTuple):
    """Identifies a service's use of a secret or config, by their compose keys."""

    service: str
    section: str
    key: str

    @property
    def where(self) -> str:
        return f"{self.section}.{self.key}"


class FileVersion(NamedTuple):
    """Holds what a deployment has about a secret or config. An external one has no `content`."""

    definition: dict[str, Any]
    content: bytes | None
    template: VariableTemplate | None

    def is_same(self, other: FileVersion) -> bool:
        """Ignore the path of the file, which differs between checkouts."""
        return self.content == other.content and self.definition | {"file": ""} == other.definition | {"file": ""}


ServiceFiles = Mapping[FileUse, FileVersion]


def get_file_version(deployment: Deployment, section: str, key: str) -> FileVersion:
    where = f"{section}.{key}"
    definition = deployment.project[section][key] or {}
    return FileVersion(definition, deployment.contents.get(where), deployment.templates.get(where))


def with_file_version(deployment: Deployment, section: str, key: str, version: FileVersion) -> Deployment:
    deployment = without_file(deployment, section, key)
    where = f"{section}.{key}"
    project = {**deployment.project, section: {**deployment.project[section], key: version.definition}}
    contents = {} if version.content is None else {where: version.content}
    templates = {} if version.template is None else {where: version.template}
    return replace(
        deployment, project=project, contents=deployment.contents | contents, templates=deployment.templates | templates
    )


def without_file(deployment: Deployment, section: str, key: str) -> Deployment:
    where = f"{section}.{key}"
    entries = {name: entry for name, entry in deployment.project.get(section, {}).items() if name != key}
    return replace(
        deployment,
        project={**deployment.project, section: entries},
        contents={name: data for name, data in deployment.contents.items() if name != where},
        templates={name: template for name, template in deployment.templates.items() if name != where},
    )


def list_file_versions(deployment: Deployment, services: Iterable[str]) -> dict[FileUse, FileVersion]:
    """Return the project's version of each secret and config that these services use."""
    versions = {}
    for service in services:
        definition = deployment.project["services"].get(service, {})
        for section in ("secrets", "configs"):
            for key in find_used_resources([definition], section) & deployment.project.get(section, {}).keys():
                versions[FileUse(service, section, key)] = get_file_version(deployment, section, key)
    return versions


def select_exceptions(deployment: Deployment, files: ServiceFiles) -> dict[FileUse, FileVersion]:
    """Return the versions that differ from the project's, for the uses that the project has."""
    declared = list_file_versions(deployment, {use.service for use in files})
    return {use: files[use] for use in sorted(files.keys() & declared.keys()) if not files[use].is_same(declared[use])}


def split_by_files(deployment: Deployment, services: Collection[str], files: ServiceFiles) -> list[Deployment]:
    """Return a deployment for each group of `services` that have the same exceptions. The first is for those that have none.

    Each lists its services in `only`, and has their versions in its project.
    """
    groups: list[dict[tuple[str, str], FileVersion]] = [{}]
    members: list[list[str]] = [[]]
    for service in sorted(services):
        own = {(use.section, use.key): version for use, version in files.items() if use.service == service}
        if own not in groups:
            groups.append(own)
            members.append([])
        members[groups.index(own)].append(service)

    parts = []
    for own, only in zip(groups, members, strict=True):
        part = replace(deployment, only=only)
        for (section, key), version in own.items():
            part = with_file_version(part, section, key, version)
        parts.append(part)
    return parts
