"""Records the directory from which each service was deployed. Clients compare it with their own before they replace a service."""

from __future__ import annotations

from msgspec.structs import replace

from common.errors import InvalidArgument
from common.model import Deployment, Stack
from common.model.stack import ProjectIdentity
from common.service_selection import FOLLOWED_DIRECTORY

MAX_ORIGIN_LENGTH = 16 << 10  # characters in the names of a project's directory and files


def check_origin_length(deployment: Deployment) -> None:
    """Raise InvalidArgument if the names that the stack would record are too long."""
    names = []
    if origin := deployment.origin:
        names += [origin.directory, origin.checkout, *origin.files]
    if files := deployment.files:
        names += [files.project.directory, files.project.id]
    if sum(map(len, names)) > MAX_ORIGIN_LENGTH:
        raise InvalidArgument(
            f"the names of the project's files are longer than {MAX_ORIGIN_LENGTH} characters in total"
        )


def record_project_directory(stack: Stack, deployment: Deployment) -> Stack:
    """Return `stack` with the origin of the deployed services and revision, or `stack` itself if that is unchanged."""
    if deployment.origin and stack.revisions and deployment.origin != stack.current_revision.origin:
        revision = replace(stack.current_revision, origin=deployment.origin)  # other files may yield the same revision
        stack = replace(stack, revisions=[*stack.revisions[:-1], revision])

    project = deployment.files.project if deployment.files else ProjectIdentity()
    has_directory = project.directory not in ("", FOLLOWED_DIRECTORY)
    deployed = dict.fromkeys(deployment.project["services"], project.directory) if has_directory else {}
    current = stack.current_revision.project.get("services", {})
    directories = {key: origin for key, origin in (stack.directories | deployed).items() if key in current}
    known_ids = stack.project_ids | {project.directory: project.id}
    project_ids = {directory: known_ids[directory] for directory in directories.values() if known_ids.get(directory)}
    if directories == stack.directories and project_ids == stack.project_ids:
        return stack
    return replace(stack, directories=directories, project_ids=project_ids)
