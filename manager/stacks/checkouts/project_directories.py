"""Separates projects that share a stack only because their directories have the same name.

A stack remembers the directory from which each service was deployed. A client that named the stack after its directory leaves alone
the services that came from another directory and are not in its own file. Clones of one repository count as one directory, and so do
the old and the new name of a renamed one.
"""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from common.compose.service_names import cluster_service_name
from common.errors import InvalidArgument
from common.model import Deployment, Service, Stack
from manager.stacks.plans.translate import PreparedDeployment
from manager.stacks.revisions import find_stack
from manager.state.lookup import summarize_names
from manager.store.base import StoreView

MAX_DIRECTORY_LENGTH = 4096  # PATH_MAX
MAX_PROJECT_ID_LENGTH = 64
MAX_ORIGIN_LENGTH = 16 << 10  # characters in the names of a project's directory and files


def find_foreign_services(
    view: StoreView, name: str, directory: str, own: Collection[str], project_id: str = "", checkout: str = ""
) -> dict[str, str]:
    """Map the compose keys of the stack's services from other directories to those directories. Keys in `own` are omitted."""
    stack = find_stack(view, name)
    if stack is None:
        return {}
    clones = {directory, *(other for other, id in stack.project_ids.items() if id == project_id)}
    if checkout and stack.origin and stack.origin.checkout == checkout:
        clones.add(stack.origin.directory)
    existing = {service.spec.name for service in view.find(Service, "stack", name) if not service.pending_delete}
    return {
        key: origin
        for key, origin in stack.directories.items()
        if origin not in clones and key not in own and cluster_service_name(name, key) in existing
    }


def describe_foreign_services(stack: str, foreign: dict[str, str]) -> str:
    return (
        f"keeping {summarize_names(sorted(foreign))} of stack {stack}, deployed from {min(foreign.values())}: "
        "use -p to give this project its own name, or --remove-orphans if it is the same project"
    )


def describe_removed_foreign_services(view: StoreView, name: str, directory: str, kept: Collection[str]) -> list[str]:
    """Return a note if removing the project in `directory` includes services that were deployed from another directory."""
    removed = find_foreign_services(view, name, directory, kept)
    names = summarize_names(sorted(removed))
    return [f"removing {names} of stack {name}, deployed from {min(removed.values())}"] if removed else []


def keep_foreign_services(view: StoreView, prepared: PreparedDeployment) -> PreparedDeployment:
    """Treat another project's services like those of an inactive profile, and note which of its services this deploy replaces."""
    name, deployment = prepared.name, prepared.deployment
    if len(deployment.directory) > MAX_DIRECTORY_LENGTH:
        raise InvalidArgument(f"the project directory is longer than {MAX_DIRECTORY_LENGTH} characters")
    if len(deployment.project_id) > MAX_PROJECT_ID_LENGTH:
        raise InvalidArgument(f"the project ID is longer than {MAX_PROJECT_ID_LENGTH} characters")
    source = deployment.origin
    if source and sum(len(name) for name in (source.directory, source.checkout, *source.files)) > MAX_ORIGIN_LENGTH:
        raise InvalidArgument(
            f"the names of the project's files are longer than {MAX_ORIGIN_LENGTH} characters in total"
        )
    if not deployment.keep_orphans:
        return prepared
    checkout = source.checkout if source else ""
    foreign = find_foreign_services(
        view, name, deployment.directory, deployment.inactive, deployment.project_id, checkout
    )
    kept = {key: origin for key, origin in foreign.items() if key not in deployment.project["services"]}
    notes = [describe_foreign_services(name, kept)] if kept else []
    if replaced := sorted(foreign.keys() - kept.keys()):
        notes.append(
            f"this project takes over {summarize_names(replaced)} of stack {name}, deployed from {foreign[replaced[0]]}: "
            f"if that is another project, run `shoal stack rollback {name}` and use -p"
        )
    inactive, notes = [*deployment.inactive, *kept], [*deployment.notes, *notes]
    return prepared._replace(deployment=replace(deployment, inactive=inactive, notes=notes))


def record_project_directory(stack: Stack, deployment: Deployment) -> Stack:
    """Return `stack` with the origin of the deployed services and revision, or `stack` itself if that is unchanged."""
    if deployment.origin and stack.revisions and deployment.origin != stack.current_revision.origin:
        revision = replace(stack.current_revision, origin=deployment.origin)  # other files may yield the same revision
        stack = replace(stack, revisions=[*stack.revisions[:-1], revision])
    deployed = dict.fromkeys(deployment.project["services"], deployment.directory) if deployment.directory else {}
    current = stack.current_revision.project.get("services", {})
    directories = {key: origin for key, origin in (stack.directories | deployed).items() if key in current}
    known_ids = stack.project_ids | {deployment.directory: deployment.project_id}
    project_ids = {directory: known_ids[directory] for directory in directories.values() if known_ids.get(directory)}
    if directories == stack.directories and project_ids == stack.project_ids:
        return stack
    return replace(stack, directories=directories, project_ids=project_ids)
