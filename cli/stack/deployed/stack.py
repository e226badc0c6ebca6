"""Holds what a deploy knows about the stack that it changes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, NamedTuple

from cli.api.errors import ApiError
from cli.api.urls import stack_api_path
from cli.compose.find import ComposeProject
from cli.names.services import Service, compose_service_name, is_one_off
from cli.service.health import fetch_stopped_service_ids
from cli.stack.checkout.origin import is_from_other_directory
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.deployed.service_files import describe_project, describe_service_files, list_recorded_services
from cli.stack.deployed.unread_files import UnreadDeclarations, find_unread_declarations
from common.compose.names import STACK_LABEL
from common.compose.service_names import cluster_service_name, display_service_name
from common.composefile.normalize import LocalNode
from common.service_selection import ServiceFacts, select_services
from common.specs.database_ports import DatabasePort, find_database_ports

if TYPE_CHECKING:
    from common.projectfiles.mounts import ProjectPathPlan
    from common.responses.plans import Step
    from common.responses.stacks import StackDetailJson, StackSummaryJson


class Forecast(NamedTuple):
    """Predicts the later steps of a deploy: those of its plan, and the files that its builds would lack.

    `list_removed` returns the names of the services that it removes, or None if the managers reject it.
    """

    list_steps: Callable[[], list[Step]] = list
    describe_unfetched: Callable[[], list[str]] = list
    list_removed: Callable[[], list[str] | None] = list
    predict_platforms: Callable[[], Mapping[str, str]] = dict


def is_own_development_stack(node: DeployTargetNode, deployed: StackSummaryJson, directory: str) -> bool:
    """Return whether `directory` last deployed the stack, on a development node. As in Compose, its files then simply apply."""
    return bool(deployed.get("Origin")) and not is_from_other_directory(deployed, directory) and node.is_development


class DeployedStack:
    """Provides a read-only snapshot of the stack that `project` deploys, and of the node that receives it.

    Each fact is fetched once, when it is first used, because most deploys need only a few. Raises CliError and ComposeError.
    The `spared_services` stay although the deploy would remove them.
    """

    def __init__(
        self,
        node: DeployTargetNode,
        project: ComposeProject,
        forecast: Forecast | None = None,
        spared_services: frozenset[str] = frozenset(),
    ) -> None:
        self.name = project.name
        self.spared_services = spared_services
        self._node = node
        self._project = project
        self._forecast = forecast or Forecast()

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

    @cached_property
    def other_services(self) -> frozenset[str]:
        """The keys of another project's services and the `spared_services`, which the deploy leaves alone."""
        selection = select_services(describe_project(self._project), self._service_files)
        return selection.other_project | self.spared_services

    @cached_property
    def removable_services(self) -> frozenset[str]:
        """The keys of the services that the project lacks, unless the command says what happens to those."""
        if self._project.only or self._project.keeps_deployed_services:
            return frozenset()
        project = describe_project(self._project)
        keys = frozenset(service.key for service in self._service_files)
        return keys - project.enabled - project.inactive - self.spared_services

    @cached_property
    def removed_services(self) -> frozenset[str]:
        """Those of the `removable_services` that a dry run removes."""
        names = self._forecast.list_removed()
        if names is None:  # the commit reports the error
            return self.removable_services - self.other_services
        return frozenset(key for key in self.removable_services if cluster_service_name(self.name, key) in names)

    @cached_property
    def unread_declarations(self) -> UnreadDeclarations:
        fetch_stopped = partial(fetch_stopped_service_ids, self._node.client, self.name)
        return find_unread_declarations(
            describe_project(self._project), self._service_files, self.services, fetch_stopped
        )

    @cached_property
    def _service_files(self) -> list[ServiceFacts]:
        """It is empty if the project declares every deployed service, or removes all others on request."""
        project = describe_project(self._project)
        recorded = list_recorded_services(self.recorded_objects)
        if self._project.remove_orphans or recorded <= project.enabled | project.inactive:
            return []

        lasting = (service for service in self.services if not is_one_off(service))
        keys = recorded.union(map(compose_service_name, lasting))
        return describe_service_files(
            keys,
            self.recorded_objects,
            self.summary,
            self._project.files.directory,
            is_followed=self._project.is_followed,
        )

    @property
    def published_database_ports(self) -> list[DatabasePort]:
        ports = []
        for service in self.services:
            endpoint = service["Spec"].get("EndpointSpec") or {}
            name = display_service_name(service["Spec"]["Name"], service["Spec"].get("Labels") or {})
            ports += find_database_ports(name, endpoint.get("Ports") or ())
        return ports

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
    def is_strict(self) -> bool:
        return self._project.compose.variables.stored.is_strict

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

        return PathPlanner(self._node, project).plan(self.other_services)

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
    def unfetched_build_inputs(self) -> list[str]:
        """The submodules and Git LFS files that the images which the stack lacks would be built without."""
        return self._forecast.describe_unfetched()
