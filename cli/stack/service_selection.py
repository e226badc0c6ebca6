"""Applies the managers' selection (manager/stacks/selection/coverage.py) to the commands that start, stop or remove services.

These commands must work with missing or invalid files too. Such files cover what they are recorded to declare, and enable nothing.
"""

from __future__ import annotations

import io
from collections.abc import Collection, Iterable, Sequence
from contextlib import redirect_stderr, suppress
from functools import cached_property
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.compose.find import ComposeProject, ProjectLoader
from cli.escape import echo
from cli.names.actions import StartScope, fetch_skipped_jobs, report_skipped_jobs
from cli.names.dependencies import find_dependents, find_restart_dependents
from cli.names.services import Service, compose_service_name, is_one_off
from cli.stack.checkout.command_files import (
    CommandFilesBody,
    describe_command_files,
    describe_project_files,
    fetch_selection,
)
from cli.stack.checkout.variables import fetch_stored_variables, with_stored_files
from common.compose.service_names import project_service_key
from common.errors import ShoalError
from common.service_selection import describe_needed_services, describe_other_services, describe_unselected

if TYPE_CHECKING:
    from common.responses.stacks import SelectionJson


class ServiceSelector:
    """Selects among `services`, which are all that the stack has. Its methods print what the user may not expect, and raise CliError."""

    def __init__(self, client: DaemonClient, stack: str, loader: ProjectLoader, services: Sequence[Service]) -> None:
        self._client = client
        self._loader = loader
        self._stack = stack
        self._services = services

    def select_to_start(self) -> list[Service]:
        return self._without_skipped_jobs(self._select_covered(), named=[])

    def select_restart_dependents(self, named: Sequence[Service]) -> list[Service]:
        """Return the services that restart with the `named` ones."""
        dependents = find_restart_dependents(named, (each for each in self._services if not is_one_off(each)))
        return find_restart_dependents(named, self._without_skipped_jobs(dependents, named))

    def describe_start(self, named: Sequence[Service]) -> StartScope:
        return StartScope(named, self._enabled)

    def _without_skipped_jobs(self, services: list[Service], named: Sequence[Service]) -> list[Service]:
        """Omit the jobs that must not run again, among the `services` that a command starts in addition to the `named` ones."""
        keys = _list_keys(services)
        if not keys or keys.issubset(self._enabled or ()):
            return services

        response = fetch_skipped_jobs(self._client, services, self.describe_start(named))
        report_skipped_jobs(response)
        return [service for service in services if service["ID"] not in response["Skipped"]]

    def select_to_stop(self, ids: Collection[str] | None = None) -> list[Service]:
        """Return the services to stop or remove, among those with these IDs."""
        services = [service for service in self._select_covered() if ids is None or service["ID"] in ids]
        if needed := _list_keys(services).intersection(self.selection["Needed"]):
            echo(describe_needed_services(needed), err=True)
            services = [service for service in services if compose_service_name(service) not in needed]
        if self._loader.has_files and (unselected := _list_keys(services).difference(self._enabled or ())):
            echo(describe_unselected(unselected), err=True)
        return services

    def _select_covered(self) -> list[Service]:
        if others := self.selection["Others"]:
            echo(describe_other_services(others), err=True)
        return [service for service in self._services if _project_key(service) not in others]

    def check_named(self, named: Sequence[Service]) -> None:
        """Fail, as Compose does, if the files do not cover a service that the command would stop. Name the orphans."""
        keys = _list_keys(named)
        if others := keys.intersection(self.selection["Others"]):
            raise CliError(
                f"the files of this command do not declare {', '.join(sorted(others))}: "
                f"pass the right file with -f, or `-p {self._stack}` without -f"
            )
        if orphans := keys.intersection(self.selection["Orphans"]):
            echo(describe_unselected(orphans), err=True)

    def select_dependents(self, named: Sequence[Service]) -> list[Service]:
        """Return the services that `down` removes with the `named` ones. As in Compose, a command with files removes none."""
        return [] if self._loader.has_files else find_dependents(named, self._services)

    def list_selected_keys(self) -> list[str] | None:
        """Return the services that Compose would remove, whether or not they are deployed. None stands for all."""
        return sorted(self._enabled or ()) if self._loader.has_files else None

    @cached_property
    def selection(self) -> SelectionJson:
        if self.files is None:
            return {"Orphans": [], "Others": [], "Needed": []}
        return fetch_selection(self._client, self._stack, self.files)

    @cached_property
    def files(self) -> CommandFilesBody | None:
        """None if the command has no files."""
        if not self._loader.has_files:
            return None
        if self._project:
            return describe_project_files(self._project)
        loader = self._stored_loader
        return describe_command_files(loader.find_files(), loader.read_services_by_file(), is_named=loader.names_files)

    @property
    def _enabled(self) -> frozenset[str] | None:
        """None if the command has no valid files, so that the last deploy decides which jobs run again."""
        return frozenset(self._project.compose["services"]) if self._project else None

    @cached_property
    def _project(self) -> ComposeProject | None:
        if not self._loader.has_files and not self._loader.has_profiles:
            return None
        loader = self._stored_loader
        with suppress(CliError, ShoalError), redirect_stderr(io.StringIO()):  # the warnings concern a deploy
            return loader.for_selection().load(checks_dependencies=False)
        return None

    @cached_property
    def _stored_loader(self) -> ProjectLoader:
        return with_stored_files(self._loader, fetch_stored_variables(self._client, self._stack))


def _list_keys(services: Iterable[Service]) -> set[str]:
    return {compose_service_name(service) for service in services if not is_one_off(service)}


def _project_key(service: Service) -> str:
    return project_service_key(service["Spec"]["Name"], service["Spec"].get("Labels") or {})
