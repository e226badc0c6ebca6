"""Holds what a deploy knows about the stack that it changes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple

from cli.api.errors import ApiError
from cli.api.urls import stack_api_path
from cli.compose.find import ComposeProject
from cli.names.services import Service, compose_service_name
from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.command_files import fetch_selection
from cli.stack.checkout.origin import is_from_other_directory
from cli.stack.deployed.node import DeployTargetNode
from common.compose.names import STACK_LABEL
from common.composefile.normalize import LocalNode

if TYPE_CHECKING:
    from common.projectfiles.mounts import ProjectPathPlan
    from common.projectfiles.unfetched import UnfetchedFiles
    from common.responses.plans import Step
    from common.responses.stacks import SelectionJson, StackDetailJson, StackSummaryJson


class Forecast(NamedTuple):
    """Predicts the later steps of a deploy: those of its plan, and the files that its builds would lack."""

    list_steps: Callable[[], list[Step]] = list
    find_unfetched: Callable[[], Mapping[str, UnfetchedFiles]] = dict
    predict_platforms: Callable[[], Mapping[str, str]] = dict


def is_own_development_stack(node: DeployTargetNode, deployed: StackSummaryJson, directory: str) -> bool:
    """Return whether `directory` last deployed the stack, on a development node. As in Compose, its files then simply apply."""
    return bool(deployed.get("Origin")) and not is_from_other_directory(deployed, directory) and node.is_development


class DeployedStack:
    """Provides a read-only snapshot of the stack that `project` deploys, and of the node that receives it.

    Each fact is fetched once, when it is first used, because most deploys need only a few. Raises CliError and ComposeError.
    """

    def __init__(self, node: DeployTargetNode, checkout: Checkout, forecast: Forecast | None = None) -> None:
        self.name = checkout.project.name
        self._node = node
        self._checkout = checkout
        self._project = checkout.project
        self._forecast = forecast or Forecast()
        self._selection: SelectionJson | None = None

    @property
    def summary(self) -> StackSummaryJson:
        """It is {} for a new stack."""
        return self._node.fetch_stack_summary(self.name)

    @property
    def revision(self) -> int:
        """The number of the current revision, or 0 if there is none."""
        return self.summary.get("Revision") or 0

    @property
    def revision_ids(self) -> list[str]:
        """The revisions that this snapshot has seen: two if a deploy came between its requests, and none without the stored variables."""
        recorded = self._project.compose.variables.stored.revision_id
        if recorded is None:
            return []
        return sorted({recorded, self.summary.get("RevisionID", "")})

    @cached_property
    def detail(self) -> StackDetailJson | None:
        if not self.summary:
            return None
        stack: StackDetailJson = self._node.client.get(stack_api_path(self.name))
        return stack

    @property
    def recorded_objects(self) -> Mapping[str, Mapping[str, Any]]:
        """The sources and stored variables that each object was deployed with. They arrive with the stored variables."""
        return self._project.compose.variables.stored.deployed

    @cached_property
    def services(self) -> list[Service]:
        label = f"{STACK_LABEL}={self.name}"
        services: list[Service] = self._node.client.get("/services", filters={"label": [label]})
        return services

    @property
    def service_keys(self) -> set[str]:
        return {*map(compose_service_name, self.services)}

    def require_selection(self) -> SelectionJson:
        """Return how the managers classify the services that the files lack. Raises CliError if some are too old for that."""
        if self._selection is None:
            self._selection = fetch_selection(self._node.client, self.name, self._checkout.command_files)
        return self._selection

    @property
    def other_services(self) -> frozenset[str]:
        """The keys of the services that the project's files do not cover, and that the deploy therefore leaves alone."""
        return frozenset(() if self._project.remove_orphans else self.require_selection()["Others"])

    @property
    def removed_orphans(self) -> list[str]:
        """The keys of the services that a server removes without a flag, because they were deleted from the project's files."""
        project = self._project
        if project.only or project.keeps_deployed_services or project.remove_orphans:
            return []
        return self.require_selection()["Orphans"]

    @property
    def kept_services(self) -> dict[str, Service]:
        """The selected services that --no-recreate leaves as they are, by key."""
        if not self._project.keeps_deployed_services:
            return {}
        selected = self._project.only or self._project.compose["services"]
        return {key: service for service in self.services if (key := compose_service_name(service)) in selected}

    @property
    def sent_project(self) -> ComposeProject | None:
        """The project without the `kept_services` in its selection, or None if none remains."""
        if not self._project.keeps_deployed_services:
            return self._project
        kept = self.kept_services
        missing = [key for key in self._project.only or self._project.compose["services"] if key not in kept]
        return self._project._replace(only=missing) if missing else None

    @property
    def is_remote(self) -> bool:
        """Whether the daemon is reached over the network."""
        return self._node.client.is_remote

    @property
    def is_on_development_node(self) -> bool:
        return self._node.is_development

    @property
    def is_own_development_stack(self) -> bool:
        return is_own_development_stack(self._node, self.summary, self._project.files.directory)

    @property
    def sees_project_files(self) -> bool:
        return self._node.sees_project_files(self._project.compose)

    @cached_property
    def receives_paths(self) -> bool:
        """Whether the project's paths are sent as files and volumes instead of being bind-mounted."""
        return self._node.receives_project_paths(self.name, self._project.compose)

    @property
    def local_node(self) -> LocalNode | None:
        """The node whose directories the project bind-mounts."""
        return None if self.receives_paths else self._node.find_local_node(self._project.compose)

    @cached_property
    def path_plan(self) -> ProjectPathPlan | None:
        """The comparison of the project's paths with the deployed ones, if they are sent."""
        project = self.sent_project
        if project is None or not self.receives_paths:
            return None
        from cli.stack.deployed.path_plan import PathPlanner  # importing it is slow

        return PathPlanner(self._node, project).plan(frozenset() if project.only else self.other_services)

    def list_path_volumes(self, stack: str) -> Collection[str]:
        """Return the project paths that have a volume in this stack or in another one."""
        try:
            return self._node.deployed_paths(stack).volumes
        except ApiError as error:
            if error.status != 403 or stack == self.name:  # on this cluster, the name may be another team's
                raise
            return ()

    @cached_property
    def planned_steps(self) -> list[Step]:
        """The steps of a dry run."""
        return self._forecast.list_steps() if self.sent_project else []

    @cached_property
    def planned_platforms(self) -> Mapping[str, str]:
        """The platforms of unbuilt images, by service, if a dry run would assume others."""
        return self._forecast.predict_platforms()

    @cached_property
    def unfetched_build_inputs(self) -> Mapping[str, UnfetchedFiles]:
        """The submodules and Git LFS files that the images which the stack lacks would be built without, by service."""
        return self._forecast.find_unfetched()
