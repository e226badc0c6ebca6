"""Reports edits to mounted project files that a restart does not deploy."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.compose.find import ComposeProjectOptions
from cli.escape import echo, escape_control_chars
from cli.stack.checkout.variables import load_stack_project
from common.compose.errors import ComposeError
from common.compose.names import STACK_LABEL
from common.compose.service_names import compose_service_key
from common.project_paths import PATH_KIND_LABEL, is_files_image


def warn_about_undeployed_files(
    client: DaemonClient, options: ComposeProjectOptions, services: Sequence[Mapping[str, Any]]
) -> None:
    """Name the changed files that the services mount. A restart also works without a valid project, so errors are ignored."""
    specs = [service["Spec"] for service in services if _mounts_project_paths(service["Spec"])]
    if not specs:
        return
    from cli.stack.deployed.node import DeployTargetNode  # imported lazily: most restarts do not need the planner
    from cli.stack.deployed.path_plan import PathPlanner

    with suppress(ApiError, CliError, ComposeError):
        project = load_stack_project(client, options)
        own = (spec for spec in specs if spec["Labels"].get(STACK_LABEL) == project.name)
        keys = {compose_service_key(spec["Name"], spec["Labels"]) for spec in own}
        if selected := sorted(keys & project.compose["services"].keys()):
            project = project._replace(only=selected, keeps_deployed_files=True)
            for note in PathPlanner(DeployTargetNode(client), project).plan().notes:
                echo(escape_control_chars(note), err=True)


def _mounts_project_paths(spec: Mapping[str, Any]) -> bool:
    for mount in spec["TaskTemplate"].get("ContainerSpec", {}).get("Mounts") or ():
        labels = (mount.get("VolumeOptions") or {}).get("Labels") or {}
        if PATH_KIND_LABEL in labels or is_files_image(mount.get("Source", "")):
            return True
    return False
