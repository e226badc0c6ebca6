"""Gathers the facts for common/service_selection.py, for the commands that start, stop or remove services.

They must work with missing or invalid files too, and then use what the last deploy enabled.
"""

from __future__ import annotations

import io
import os
from collections.abc import Collection, Iterable, Sequence
from contextlib import redirect_stderr, suppress
from functools import cached_property, partial
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import stack_api_path
from cli.compose.find import ComposeProject, ProjectLoader, with_dependencies
from cli.escape import echo, escape_control_chars
from cli.names.actions import StartScope, fetch_skipped_jobs, report_skipped_jobs
from cli.names.dependencies import find_dependencies, find_dependents, find_restart_dependents
from cli.names.services import Service, compose_service_name, is_one_off
from cli.service.health import fetch_stopped_service_ids
from cli.stack.checkout.variables import fetch_stored_variables, with_stored_files
from cli.stack.checks.finding import Finding
from cli.stack.checks.removal import describe_removal
from cli.stack.deployed.service_files import describe_project, describe_service_files
from cli.stack.deployed.unread_files import UnreadDeclarations, describe_declaring_files, find_unread_declarations
from common.compose.service_names import project_service_key
from common.compose.variables import StoredVariables
from common.errors import ShoalError
from common.service_selection import (
    ProjectFacts,
    ServiceFacts,
    ServiceSelection,
    describe_other_project,
    describe_unselected,
    select_services,
)
from common.strict import advise_strict

if TYPE_CHECKING:
    from common.responses.stacks import StackSummaryJson


class ServiceSelector:
    """Selects among `services`, which are all that the stack has. Its methods print what the user may not expect."""

    def __init__(self, client: DaemonClient, stack: str, loader: ProjectLoader, services: Sequence[Service]) -> None:
        self._client = client
        self._loader = loader
        self._stack = stack
        self._listed = services
        self._services = {compose_service_name(service): service for service in services if not is_one_off(service)}

    def select_to_start(self) -> list[Service]:
        return self._without_skipped_jobs(self._select_own(), named=[])

    def select_restart_dependents(self, named: Sequence[Service]) -> list[Service]:
        """Return the services that restart with the `named` ones."""
        dependents = find_restart_dependents(named, self._services.values())
        return find_restart_dependents(named, self._without_skipped_jobs(dependents, named))

    def describe_start(self, named: Sequence[Service]) -> StartScope:
        return StartScope(named, self._enabled_by_files)

    def _without_skipped_jobs(self, services: list[Service], named: Sequence[Service]) -> list[Service]:
        """Omit the jobs that must not run again, among the `services` that a command starts in addition to the `named` ones."""
        keys = self._services.keys() & map(compose_service_name, services)
        if not keys or keys.issubset(self._enabled_by_files or ()):
            return services

        response = fetch_skipped_jobs(self._client, services, self.describe_start(named))
        report_skipped_jobs(response)
        return [service for service in services if service["ID"] not in response["Skipped"]]

    @cached_property
    def _enabled_by_files(self) -> frozenset[str] | None:
        """None if the command has no files that declare a service, so that the last deploy decides."""
        if self._described_project:
            return self._described_project.enabled
        if self._loader.has_files and self._declared_in_invalid_files:
            return self._project.enabled
        return None

    def select_to_stop(self, ids: Collection[str] | None = None) -> list[Service]:
        """Return the services to stop or remove, among those with these IDs."""
        services = [service for service in self._select_own() if ids is None or service["ID"] in ids]
        services = self._without_strictly_kept(services)
        unselected = self.selection.unselected.intersection(map(compose_service_name, services))
        if unselected and self._loader.has_files:
            echo(describe_unselected(unselected), err=True)
        return services

    def list_dependent_keys(self, names: Collection[str]) -> list[str]:
        return [*map(compose_service_name, find_dependents(self._find_named(names), self._services.values()))]

    def list_strictly_independent_keys(self, names: Collection[str]) -> frozenset[str]:
        """Return the enabled services that the files no longer make dependents of the named ones, if the stack is strict."""
        project = self._loaded_project if self._loader.has_files and self._stored.is_strict else None
        if project is None:
            return frozenset()
        named = {*map(compose_service_name, self._find_named(names))}
        services = project.compose["services"]
        return frozenset(key for key in services if named.isdisjoint(with_dependencies(project.compose, [key])))

    def _find_named(self, names: Collection[str]) -> list[Service]:
        """`names` are compose keys or full names."""
        return [service for key, service in self._services.items() if key in names or service["Spec"]["Name"] in names]

    def check_removal(self, keys: Iterable[str]) -> list[Finding]:
        """Return a finding if unread files declare some of the services that the command would remove."""
        declared = self.unread_declarations.keys() & keys
        if not declared:
            return []
        return describe_removal(self._stack, declared, self._describe_files(declared), is_strict=self._stored.is_strict)

    def _describe_files(self, keys: Collection[str]) -> str:
        return describe_declaring_files(self.unread_declarations, keys, self._stored_loader.find_files().directory)

    @cached_property
    def unread_declarations(self) -> UnreadDeclarations:
        project = self._project
        if not self._loader.has_files or not project.files or project.enabled.issuperset(self._services):
            return {}
        fetch_stopped = partial(fetch_stopped_service_ids, self._client, self._stack)
        return find_unread_declarations(project, self._deployed_files, [*self._services.values()], fetch_stopped)

    def _without_strictly_kept(self, services: list[Service]) -> list[Service]:
        declared = self.unread_declarations.keys() & map(compose_service_name, services)
        if not declared:
            return services
        if not self._stored.is_strict:
            warning = f"This includes {', '.join(sorted(declared))}, {self._describe_files(declared)}."
            advice = advise_strict(self._stack, "leave such services alone")
            echo(escape_control_chars(f"WARNING: {warning} {advice}"), err=True)
            return services
        echo(describe_other_project(declared), err=True)
        return [service for service in services if _project_key(service) not in declared]

    def report_orphans(self, named: Sequence[Service]) -> None:
        """Name the services that the files lack, for which Compose would fail. Raises CliError like `check_named`."""
        if not self._loader.has_files:
            return
        keys = self._services.keys() & map(compose_service_name, named)
        with suppress(CliError):
            keys -= self._loader.read_service_names()  # this usually avoids loading the project
        if keys and (orphans := keys - self._project.enabled - self._project.inactive):
            self.check_named(orphans)
            echo(describe_unselected(orphans), err=True)

    def check_named(self, names: Collection[str]) -> None:
        """Raise CliError, as Compose does, if a strict stack's command names a running service of an unread file."""
        declared = self.unread_declarations.keys() & map(compose_service_name, self._find_named(names))
        if declared and self._stored.is_strict:
            raise CliError(
                f"the files of this command lack {', '.join(sorted(declared))}, {self._describe_files(declared)}, and stack "
                f"{self._stack} is strict: pass that file with -f, or `-p {self._stack}` without -f"
            )

    def list_selected_keys(self, *, remove_orphans: bool = False) -> list[str] | None:
        """Return the services that Compose would remove, whether or not they are deployed. None stands for all."""
        if not self._loader.has_files:
            return None
        orphans = self.selection.unselected - self._project.inactive if remove_orphans else ()
        return sorted(self._project.enabled.union(orphans))

    def list_inactive_keys(self, *, remove_orphans: bool) -> frozenset[str] | None:
        """Return what a manager needs to tell orphans among the services removed earlier, or None if it does not have to."""
        return self._project.inactive if remove_orphans and self._loader.has_files else None

    @property
    def other_project(self) -> frozenset[str]:
        return self.selection.other_project if self._loader.has_files else frozenset()

    @cached_property
    def selection(self) -> ServiceSelection:
        project = self._project
        deployed = [ServiceFacts(key) for key in self._services]
        if project.files and not project.enabled.issuperset(self._services):
            deployed = self._deployed_files
        return select_services(project, deployed)

    @cached_property
    def _deployed_files(self) -> list[ServiceFacts]:
        directory = self._stored_loader.find_files().directory
        return describe_service_files(self._services, self._stored.deployed, self._summary, directory)

    def _select_own(self) -> list[Service]:
        others = self.other_project
        if others:
            echo(describe_other_project(others), err=True)
        return [service for service in self._listed if _project_key(service) not in others]

    @cached_property
    def _project(self) -> ProjectFacts:
        if self._loader.has_files:
            return self._described_project or self._read_invalid_project()
        if self._described_project:
            return self._described_project._replace(files=frozenset())
        return ProjectFacts(self._find_last_enabled())

    @cached_property
    def _described_project(self) -> ProjectFacts | None:
        if not self._loader.has_files and not self._loader.has_profiles:
            return None
        project = self._loaded_project
        return describe_project(project) if project else None

    @cached_property
    def _loaded_project(self) -> ComposeProject | None:
        loader = self._stored_loader
        with suppress(CliError, ShoalError), redirect_stderr(io.StringIO()):  # the warnings concern a deploy
            return loader.for_selection().load(checks_dependencies=False)
        return None

    def _read_invalid_project(self) -> ProjectFacts:
        enabled = self._find_last_enabled()
        try:
            files = self._stored_loader.find_files()
        except CliError:
            return ProjectFacts(enabled)

        declared = self._declared_in_invalid_files
        paths = frozenset(os.path.realpath(os.path.join(files.directory, name)) for name in files.names)
        if not declared:  # only their paths identify empty or unreadable files
            by_path = select_services(ProjectFacts(frozenset(), files=paths), self._deployed_files)
            return ProjectFacts(enabled - by_path.other_project, files=paths)
        return ProjectFacts(declared & enabled, declared - enabled, paths)

    @cached_property
    def _declared_in_invalid_files(self) -> frozenset[str]:
        with suppress(CliError):
            return frozenset(map(str, self._stored_loader.read_service_names()))
        return frozenset()

    def _find_last_enabled(self) -> frozenset[str]:
        recorded = self._summary.get("EnabledServices")
        if recorded is not None:
            return frozenset(recorded)
        if not self._summary.get("Origin"):  # only a deploy from a checkout has profiles
            return frozenset(self._services)

        # Versions before 0.7.0 recorded no profiles, so a job runs again only for a service that depends on it.
        lasting = self._services.keys() - set(self._summary.get("ExitedServices") or ())
        dependencies = find_dependencies([self._services[key] for key in lasting], self._listed, only_blocking=False)
        return frozenset(lasting.union(map(compose_service_name, dependencies)))

    @cached_property
    def _stored(self) -> StoredVariables:
        return fetch_stored_variables(self._client, self._stack)

    @cached_property
    def _stored_loader(self) -> ProjectLoader:
        return with_stored_files(self._loader, self._stored)

    @cached_property
    def _summary(self) -> StackSummaryJson:
        try:
            summary: StackSummaryJson = self._client.get(stack_api_path(self._stack), summary=1, exited=1)
        except ApiError as error:
            if error.status >= 500:
                raise
            return {}  # the command reports any other cause than a missing stack
        return summary


def _project_key(service: Service) -> str:
    return project_service_key(service["Spec"]["Name"], service["Spec"].get("Labels") or {})
