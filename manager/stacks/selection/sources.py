"""Derives the files that declare a service from the sources of its settings, for stacks and requests of 0.8.0 and earlier.

Sources name the first compose file for every service, and each later file for the services that it changes.
"""

from __future__ import annotations

import posixpath
from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import replace

from common.model import Deployment, Stack
from common.model.stack import (
    DEPLOYED,
    CommandFiles,
    DeployedFile,
    FileSet,
    GitOpsSource,
    ProjectIdentity,
    SourceFile,
    VariableTemplate,
)
from common.service_selection import FOLLOWED_DIRECTORY
from common.text.git_addresses import normalize_remote
from manager.stacks.revisions import unseal_templates
from manager.stacks.selection.file_sets import canonicalize_file_name, is_same_project, list_recorded_services
from manager.state.vault import Vault

Sources = dict[str, list[SourceFile]]  # the compose files of each service, by compose key


class _Deploy(NamedTuple):
    """Holds what the services of one deploy have in common. `group` lists the services of their StackProject, if they have one."""

    project: ProjectIdentity
    first_file: str
    is_named: bool
    group: list[str]

    def matches(self, other: _Deploy) -> bool:
        return self._replace(project=other.project) == other and is_same_project(self.project, other.project)


def read_file_sets(stack: Stack | None, vault: Vault) -> list[FileSet]:
    """Return the stack's record, completed for the services that it lacks. One without a known file stays unrecorded."""
    if stack is None:
        return []
    recorded = list_recorded_services(stack.file_sets)
    unrecorded = stack.current_revision.project.get("services", {}).keys() - recorded
    if not unrecorded:
        return stack.file_sets

    sources = _list_compose_sources(unseal_templates(stack, stack.current_revision, vault))
    deploys: list[tuple[_Deploy, Sources]] = []
    for key in sorted(unrecorded & sources.keys()):
        deploy = _describe_deploy(stack, key, sources[key])
        members = next((members for other, members in deploys if deploy.matches(other)), None)
        if members is None:
            deploys.append((deploy, {key: sources[key]}))
        else:
            members[key] = sources[key]
    return [*(_build_file_set(stack, deploy, members) for deploy, members in deploys), *stack.file_sets]


def _describe_deploy(stack: Stack, key: str, sources: list[SourceFile]) -> _Deploy:
    directory = stack.directories.get(key, "")
    first = sources[0]
    project = ProjectIdentity(directory=directory, checkout=first.checkout, id=stack.project_ids.get(directory, ""))
    if stack.follow and key in _list_followed_services(stack):
        project = replace(project, directory=FOLLOWED_DIRECTORY)
        if path := _find_followed_directory(stack.follow, first):
            project = replace(project, repository=normalize_remote(stack.follow.url), path=path)
    group = next((each.services for each in stack.projects if key in each.services), [])
    return _Deploy(project, canonicalize_file_name(first.file), bool(first.chosen_by), group)


def _find_followed_directory(follow: GitOpsSource, first: SourceFile) -> str:
    """Return the project's directory in the repository, or "" if COMPOSE_FILE may have chosen another one."""
    path = posixpath.normpath(follow.path.lstrip("/"))
    if path == GitOpsSource().path:
        return "" if first.chosen_by else "."

    directory, name = posixpath.split(path)
    if name == first.file:
        return directory or "."
    return "" if first.chosen_by else path


def _list_followed_services(stack: Stack) -> set[str]:
    """Return the services that the stack had after the last commit of the repository that it follows."""
    deployed = [build.revision for build in stack.builds if build.status == DEPLOYED]
    if not deployed or stack.follow is None or stack.is_new_follow:
        return set()
    revisions = (revision for revision in stack.revisions if revision.number == deployed[-1])
    return {key for revision in revisions for key in revision.project.get("services", {})}


def _build_file_set(stack: Stack, deploy: _Deploy, members: Sources) -> FileSet:
    files = {name: DeployedFile(declared=keys) for name, keys in _list_services_by_file(members).items()}
    enabled = sorted(members.keys() & (stack.enabled_services or ()))
    return FileSet(project=deploy.project, is_named=deploy.is_named, files=files, enabled=enabled)


def derive_command_files(deployment: Deployment) -> CommandFiles | None:
    """Return the facts that a 0.8.0 client sends in other fields, or None if the deployment is not from a project's checkout."""
    origin = deployment.origin
    if origin is None or not (deployment.directory or deployment.build_attempt):
        return None

    services = _list_services_by_file(_list_compose_sources(deployment.templates))
    inactive = sorted(set(deployment.inactive).difference(deployment.other_services))
    for keys in services.values():  # any of the files may declare them
        keys += inactive
    directory = deployment.directory or FOLLOWED_DIRECTORY
    project = ProjectIdentity(directory=directory, checkout=origin.checkout, id=deployment.project_id)
    return CommandFiles(project=project, is_named=origin.named, services=services)


def _list_compose_sources(templates: Mapping[str, VariableTemplate]) -> Sources:
    sources = {}
    for where, template in templates.items():
        section, _, key = where.partition(".")
        files = [source for source in template.sources if source.kind == "compose"]
        if section == "services" and files:
            sources[key] = files
    return sources


def _list_services_by_file(sources: Sources) -> dict[str, list[str]]:
    services: dict[str, list[str]] = {}
    for key, files in sources.items():
        for file in files:
            services.setdefault(canonicalize_file_name(file.file), []).append(key)
    return services
