"""Describes the node that receives a deployment. Its info is fetched lazily, and only once."""

from __future__ import annotations

import os
from functools import cached_property
from typing import TYPE_CHECKING, Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.node_info import is_development_node
from cli.api.urls import stack_api_path, with_query
from cli.stack.deployed.platform_request import platforms_target
from common.composefile.bind_mounts import first_relative_bind_source, project_bind_sources
from common.composefile.load import MergedComposeFiles
from common.composefile.normalize import LocalNode
from common.fs.file_stamp import FILE_STAMP_PATH, read_file_stamp
from common.projectfiles.deployed import DeployedPaths

if TYPE_CHECKING:
    from common.responses.builds import BuildPlatformsJson
    from common.responses.nodes import FileStampJson
    from common.responses.project_files import DeployedPathsJson
    from common.responses.stacks import StackSummaryJson


class DeployTargetNode:
    """Caches a node's info. Create a new instance for each deployment, because the cluster may have changed."""

    def __init__(self, client: DaemonClient) -> None:
        self.client = client
        self._visible_paths: dict[str, bool] = {}
        self._stamps_before_request: dict[str, str] = {}
        self._deployed_paths: dict[str, DeployedPaths] = {}
        self._summaries: dict[str, StackSummaryJson] = {}
        self._platforms: dict[str, BuildPlatformsJson] = {}

    def fetch_stack_summary(self, stack: str) -> StackSummaryJson:
        """Return the stack as it was before this deployment, or {} if it is new."""
        if stack not in self._summaries:
            try:
                summary: StackSummaryJson = self.client.get(stack_api_path(stack), summary=1)
                self._summaries[stack] = summary
            except ApiError as error:
                if error.status >= 500:  # the stack may exist
                    raise
                self._summaries[stack] = {}  # the command reports any other cause than a new stack
        return self._summaries[stack]

    def fetch_build_platforms(self, stack: str, compose: MergedComposeFiles) -> BuildPlatformsJson:
        """Return the platforms of the nodes and of the stack's services."""
        target = platforms_target(stack, compose)
        if target not in self._platforms:
            try:
                platforms: BuildPlatformsJson = self.client.get(platforms_target(stack, compose))
            except ApiError as error:
                if error.status not in (403, 404):  # a deploy user's build outside the user's stacks, or Docker Engine
                    raise
                platforms = {"Nodes": [], "Services": {}}
            self._platforms[target] = platforms
        return self._platforms[target]

    @cached_property
    def _info(self) -> dict[str, Any]:
        info: dict[str, Any] = self.client.get("/info")
        return info

    @property
    def id(self) -> str:
        return str((self._info.get("Swarm") or {}).get("NodeID") or "")

    @property
    def registry(self) -> str:
        """The address at which this node serves the cluster's registry, or "" if it is disabled."""
        return (self._info.get("RegistryConfig") or {}).get("Own") or ""

    @property
    def confines_images(self) -> bool:
        """Whether this user is allowed to build only images that are named after one of the user's stacks."""
        return bool((self._info.get("RegistryConfig") or {}).get("Confined"))

    @property
    def accepts_push_source(self) -> bool:
        """Whether the node can push an image under a name that it does not have."""
        return bool((self._info.get("RegistryConfig") or {}).get("AcceptsPushSource"))

    @property
    def is_development(self) -> bool:
        return is_development_node(self._info)

    @property
    def is_only_node(self) -> bool:
        return ((self._info.get("Swarm") or {}).get("Nodes") or 1) <= 1

    @property
    def has_other_managers(self) -> bool:
        return ((self._info.get("Swarm") or {}).get("Managers") or 1) > 1

    @property
    def is_standalone(self) -> bool:
        """Whether the node has neither created nor joined a cluster. Only then does its own cluster have no CA."""
        cluster = (self._info.get("Swarm") or {}).get("Cluster")
        return cluster is not None and not (cluster.get("TLSInfo") or {}).get("TrustRoot")

    def prepare_path_requests(self, stack: str, compose: MergedComposeFiles) -> list[str]:
        """Return the requests of `receives_project_paths`, for a prefetch. Raises ComposeError."""
        if not _mounts_project_paths(compose):
            return []
        path = _find_stamped_file(compose)
        self._stamps_before_request[path] = read_file_stamp(path)
        return [with_query(FILE_STAMP_PATH, {"file": path}), _deployed_paths_target(stack)]

    def deployed_paths(self, stack: str) -> DeployedPaths:
        if stack not in self._deployed_paths:
            paths: DeployedPathsJson = self.client.get(_deployed_paths_target(stack))
            self._deployed_paths[stack] = DeployedPaths.from_json(paths)
        return self._deployed_paths[stack]

    def receives_project_paths(self, stack: str, compose: MergedComposeFiles) -> bool:
        """Return whether the project's paths are sent as files and volumes instead of being bind-mounted. Raises ComposeError.

        A stack that has data in such volumes keeps them, even if it is deployed from a checkout on one of its nodes.
        """
        if not _mounts_project_paths(compose):
            return False
        return not self.sees_project_files(compose) or bool(self.deployed_paths(stack).volumes)

    def find_local_node(self, compose: MergedComposeFiles) -> LocalNode | None:
        """Return the node's ID and name if the project mounts relative paths and the node has them. Raises ComposeError."""
        has_relative_mounts = any(first_relative_bind_source(name, compose) for name in compose["services"])
        if has_relative_mounts and self.sees_project_files(compose):
            return LocalNode(self._info["Swarm"]["NodeID"], self._info["Name"], has_peers=not self.is_only_node)
        return None

    def is_remote_for(self, compose: MergedComposeFiles) -> bool:
        """Return whether the daemon is reached over the network, or runs on another machine than the project."""
        return self.client.is_remote or not self.sees_project_files(compose)

    def sees_project_files(self, compose: MergedComposeFiles) -> bool:
        """Return whether the daemon finds this very project at the same path.

        The address cannot show that: a UNIX socket may be forwarded from a server, and a VM may share this machine's files.
        """
        if compose.preview_group:  # it cannot mount a node's directories, even for an admin
            return False
        prefetched = (path for path in self._stamps_before_request if os.path.dirname(path) == compose.directory)
        path = next(prefetched, "") or _find_stamped_file(compose)
        if path not in self._visible_paths:
            self._visible_paths[path] = self._sees_path(path)
        return self._visible_paths[path]

    def _sees_path(self, path: str) -> bool:
        before = self._stamps_before_request.get(path) or read_file_stamp(path)
        try:
            response: FileStampJson = self.client.get(FILE_STAMP_PATH, file=path)
            return response["Stamp"] in {before, read_file_stamp(path)} - {""}
        except ApiError:  # a restricted user
            return False


def _mounts_project_paths(compose: MergedComposeFiles) -> bool:
    return compose.compose_mode and any(project_bind_sources(name, compose) for name in compose["services"])


def _deployed_paths_target(stack: str) -> str:
    return stack_api_path(stack, "paths")


def _find_stamped_file(compose: MergedComposeFiles) -> str:
    directory = os.path.realpath(compose.directory)
    files = (path for path in compose.files if os.path.dirname(path) == directory and os.path.isfile(path))
    return os.path.join(compose.directory, os.path.basename(min(files, default="")))
