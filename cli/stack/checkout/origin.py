"""Describes the files that a project was read from, so that the next deploy can notice those that it lacks."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from cli.compose.find import ComposeProject
from common.composefile.env_files import read_env_files
from common.fs.checkout_identity import CheckoutIdentity

if TYPE_CHECKING:
    from common.responses.stacks import StackSummaryJson


def describe_origin(project: ComposeProject) -> dict[str, Any]:
    """Return the JSON form of a ProjectOrigin. Raises ComposeError."""
    compose = project.compose
    relative_name = project.files.relative_name
    names = {relative_name(path): {*provided} for path, provided in compose.variables.files.items()}
    for service in compose["services"]:
        for file, values in read_env_files(service, compose):
            if file.is_read or file.is_imported:
                names.setdefault(relative_name(file.path), set()).update(file.stored if file.is_imported else values)

    return {
        **project.files.as_origin(),
        "Named": bool(project.files_source),
        "EnvFiles": {file: " ".join(sorted(provided)) for file, provided in names.items()},
        "Checkout": CheckoutIdentity(project.files.directory).id,
    }


def list_own_directories(deployed: StackSummaryJson, directory: str) -> set[str]:
    """Return the project's directory, and its former name if it was renamed after it deployed the stack."""
    origin = deployed.get("Origin") or {}
    last = origin.get("Directory", directory)
    is_renamed = last != directory and CheckoutIdentity(directory).matches(origin.get("Checkout", ""))
    return {directory, last} if is_renamed else {directory}


def is_from_other_directory(deployed: StackSummaryJson, directory: str) -> bool:
    """Return whether the stack's last deploy ran elsewhere. A new clone at the same path is another checkout, but in this directory."""
    origin = deployed.get("Origin")
    return bool(origin and origin.get("Directory", "") not in list_own_directories(deployed, directory))
