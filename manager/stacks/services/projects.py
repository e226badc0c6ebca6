"""Records which of a stack's services form a project, that is, were deployed from the same compose files."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from common.model import Deployment, Stack
from common.model.stack import ProjectOrigin, SourceFile, StackProject
from manager.stacks.revisions import unseal_templates
from manager.state.vault import Vault


def record_projects(
    before: Stack, revised: Stack, deployment: Deployment, vault: Vault, *, is_from_files: bool
) -> Stack:
    """`deployment` has the whole project, even if it selects only some services."""
    deployed = set(revised.current_revision.project.get("services", {}))
    if not is_from_files or deployment.origin is None:
        return replace(revised, projects=_restrict(before.projects, deployed))

    inactive = set(deployment.inactive).difference(deployment.other_services)
    own_keys = deployed & inactive.union(deployment.project.get("services", {}))
    if spared := deployed.intersection(deployment.inactive, deployment.other_services):
        own_keys |= spared & _find_same_file_services(before, own_keys, deployment.origin, vault)

    own = StackProject(services=sorted(own_keys), has_named_files=deployment.origin.named)
    other_keys = deployed - own_keys
    others = _restrict(read_projects(before, vault), other_keys) if other_keys else []
    return replace(revised, projects=_restrict([own, *others], deployed))


def _find_same_file_services(stack: Stack, own_keys: set[str], origin: ProjectOrigin, vault: Vault) -> set[str]:
    """Return the services that were deployed together with `own_keys`, and from no other files than those of `origin`."""
    related = (project for project in read_projects(stack, vault) if not own_keys.isdisjoint(project.services))
    sources = _read_compose_sources(stack, vault)
    keys = (key for project in related for key in project.services)
    return {key for key in keys if all(source.file in origin.files for source in sources.get(key, ()))}


def _restrict(projects: Iterable[StackProject], keys: set[str]) -> list[StackProject]:
    """Return the projects that have any of the keys, with only those, in a fixed order."""
    restricted = (replace(project, services=sorted(keys.intersection(project.services))) for project in projects)
    return sorted((project for project in restricted if project.services), key=lambda project: project.services)


def read_projects(stack: Stack | None, vault: Vault) -> list[StackProject]:
    """Return the stack's projects.

    A service has no record if a release before 0.8.0 deployed it, or if a rollback restored it. It then joins the services with which
    it shares a compose file. Without a known file, it is omitted.
    """
    if stack is None:
        return []
    projects = stack.projects
    recorded = {key for project in projects for key in project.services}
    unrecorded = stack.current_revision.project.get("services", {}).keys() - recorded
    if not unrecorded:
        return projects

    sources = _read_compose_sources(stack, vault)
    files = {key: {source.file for source in each} for key, each in sources.items()}
    for key in sorted(unrecorded):
        if files.get(key):
            related = {other for other in files if files[other] & files[key]}
            added = StackProject(services=[key], has_named_files=any(source.chosen_by for source in sources[key]))
            projects = _join(projects, added, related)
    return projects


def _join(projects: Collection[StackProject], added: StackProject, related: set[str]) -> list[StackProject]:
    """Return the projects with `added`, merged with those that have a `related` service."""
    separate = [project for project in projects if related.isdisjoint(project.services)]
    joined = [added, *(project for project in projects if project not in separate)]
    merged = StackProject(
        services=sorted(key for project in joined for key in project.services),
        has_named_files=all(project.has_named_files for project in joined),
    )
    return [*separate, merged]


def _read_compose_sources(stack: Stack, vault: Vault) -> dict[str, list[SourceFile]]:
    """Return the files that supplied each service's settings."""
    sources = {}
    for where, template in unseal_templates(stack, stack.current_revision, vault).items():
        section, _, key = where.partition(".")
        if section == "services":
            sources[key] = [source for source in template.sources if source.kind == "compose"]
    return sources
