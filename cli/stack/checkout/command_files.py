"""Describes a command's compose files to the managers, which select the services that it covers."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import stack_api_path
from cli.compose.find import ComposeProject, ProjectFiles
from cli.stack.checkout.repository import identify_project
from common.reasons import ErrorCode
from common.service_selection import FOLLOWED_DIRECTORY, SELECTION_FEATURE, SELECTION_RELEASE
from common.version import is_older_version

if TYPE_CHECKING:
    from common.responses.stacks import SelectionJson

CommandFilesBody = dict[str, Any]  # the JSON form of CommandFiles
_DIGEST_LENGTH = 12


def describe_project_files(project: ComposeProject) -> CommandFilesBody:
    declared = project.compose.services_by_file
    body = describe_command_files(project.files, declared, is_named=bool(project.files_source))
    if project.followed_root:
        path = os.path.relpath(project.files.directory, project.followed_root)
        body["Project"] = {"Directory": FOLLOWED_DIRECTORY, "Path": path}
    return body


def describe_command_files(
    files: ProjectFiles, declared: Mapping[str, Collection[str]], *, is_named: bool
) -> CommandFilesBody:
    """`declared` lists the services by the path of their file."""
    return {
        "Project": identify_project(files.directory, [*map(files.relative_name, declared)]),
        "IsNamed": is_named,
        "Services": {_name_file(files, path, keys): sorted(keys) for path, keys in declared.items()},
    }


def _name_file(files: ProjectFiles, path: str, services: Collection[str]) -> str:
    """Any file can come through a pipe, so only its services identify it."""
    if path not in ("-", "/dev/stdin") and not Path(path).is_fifo():
        return files.relative_name(path)
    digest = hashlib.sha256(ascii(sorted(services)).encode()).hexdigest()
    return f"pipe {digest[:_DIGEST_LENGTH]}"


def fetch_selection(client: DaemonClient, stack: str, files: CommandFilesBody) -> SelectionJson:
    """Raises CliError unless all managers can select by files, so call it before any change."""
    try:
        selection: SelectionJson = client.post(stack_api_path(stack, "selection"), files)
    except ApiError as error:
        is_unknown = error.code == ErrorCode.UNKNOWN_ENDPOINT and client.server_version
        if not is_unknown and not is_older_version(client.server_version, f"{SELECTION_RELEASE}.dev0"):
            raise
        raise CliError(
            f"{SELECTION_FEATURE} needs Shoal {SELECTION_RELEASE} on all managers, so nothing was changed: "
            "run `shoal cluster upgrade`, or use the client of the cluster's release"
        ) from None
    return selection
