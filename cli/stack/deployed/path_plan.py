"""Compares a project's paths with the stack's volumes, for a daemon that cannot see them. common/projectfiles decides what is sent."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from cli.api.errors import ApiError
from cli.api.urls import object_path
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.find import ComposeProject
from cli.escape import escape_control_chars
from cli.stack.checkout.origin import is_from_other_directory
from cli.stack.deployed.node import DeployTargetNode
from common.compose.import_choice import ASK_ABOUT_IMPORT
from common.composefile.normalize import normalize_project
from common.composefile.project_paths import find_project_paths
from common.fs.scan_cache import user_scan_cache_directory
from common.projectfiles.conflicts import check_not_on_nodes
from common.projectfiles.contents import PathSource
from common.projectfiles.mounts import ProjectPathPlan, plan_project_paths
from common.projectfiles.usage import USAGE_FIELD

if TYPE_CHECKING:
    from common.responses.project_files import FileCheckJson

_FIND_DIRECTORIES_PATH = "/shoal/v1/directories/nodes"  # common/protocol/project_files_api.py imports the model
_DIRECTORIES_PER_REQUEST = 16  # keeps the URL within the daemon's limit


def files_api_path(stack: str) -> str:
    return "/shoal/v1" + object_path("stacks", stack, "files")


class PathPlanner:
    def __init__(self, node: DeployTargetNode, project: ComposeProject) -> None:
        self._node = node
        self._client = node.client
        self._project = project

    def plan(self, other_services: frozenset[str] = frozenset()) -> ProjectPathPlan:
        """`other_services` keep their mounts, like those of an inactive profile. Raises CliError."""
        project = self._project
        deployed = self._node.deployed_paths(project.name)
        with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
            sections = normalize_project(project.compose)
            paths = find_project_paths(project.compose)
            plan = plan_project_paths(
                project.name,
                sections,
                project.only,
                paths._replace(inactive_services=paths.inactive_services | other_services),
                deployed,
                self._node.registry,
                self._check,
                user_scan_cache_directory(),
                keeps_deployed_files=project.keeps_deployed_files,
                is_followed=project.is_followed,
            )
            is_undecided = project.import_choice == ASK_ABOUT_IMPORT and not project.compose.preview_group
            if plan.new_volumes and is_undecided and not self._node.sees_project_files(project.compose):
                self._check_new_volumes(plan.new_volumes)
        return plan

    def _check_new_volumes(self, volumes: list[PathSource]) -> None:
        """Look for data on the nodes. Earlier releases kept no record of a stack's directories after `shoal down`."""
        for start in range(0, len(volumes), _DIRECTORIES_PER_REQUEST):
            sources = volumes[start : start + _DIRECTORIES_PER_REQUEST]
            try:
                nodes: dict[str, list[str]] = self._client.get(
                    _FIND_DIRECTORIES_PATH, directory=[source.location for source in sources]
                )
            except ApiError as error:
                if error.status == 403:  # a deploy user, who cannot mount a node's directory
                    return
                raise
            for source in sources:
                check_not_on_nodes(source, [*map(escape_control_chars, nodes.get(source.location, ()))])

    def _check(self, request: dict[str, Any]) -> FileCheckJson:
        deployed = self._node.fetch_stack_summary(self._project.name)
        if is_from_other_directory(deployed, self._project.files.directory):
            request = {**request, "IsOtherDirectory": True}
        try:
            response: FileCheckJson = self._client.post_compressed(
                f"{files_api_path(self._project.name)}/check", request
            )
        except ApiError:
            if USAGE_FIELD in request:
                return {}  # the usage is unknown
            raise
        return response
