"""Finds the current project, which is the one that `shoal compose` selects or else the one in the working directory."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from cli.api.errors import CliError, StackNotDeployed
from cli.compose.find import (
    EXIT_NO_COMPOSE_FILE,
    ComposeProject,
    ComposeProjectOptions,
    ProjectLoader,
    defined_service_names,
    load_compose_project,
    project_name,
)
from cli.names.services import Service, ServiceOrStackMatch, compose_service_name
from cli.session import CliSession
from cli.stack.confirm.announce import announce_remote_target
from cli.stack.options import project_options_from
from cli.stack.previews import fetch_variables_for_deploy
from common.compose.names import STACK_LABEL

if TYPE_CHECKING:
    from cli.stack.service_selection import ServiceSelector


def current_project_name(session: CliSession) -> str:
    return project_name(project_options_from(session, {}))


def announce_remote_project(session: CliSession) -> None:
    announce_remote_target(session, "Stack", current_project_name(session))


def require_current_project(session: CliSession, missing: str) -> str:
    """Return the name of the project that stands in for the omitted argument `missing`. Raises UsageError if there is none."""
    try:
        return current_project_name(session)
    except CliError as error:
        if error.exit_code != EXIT_NO_COMPOSE_FILE:
            raise
        raise click.UsageError(
            f"Missing argument '{missing}', and there is no compose file in this directory"
        ) from None


def match_current_project(session: CliSession, missing: str) -> ServiceOrStackMatch:
    """Return the deployed stack that stands in for the omitted argument `missing`. Raises UsageError or CliError."""
    stack = require_current_project(session, missing)
    if not (services := find_project_services(session)):
        raise StackNotDeployed(stack)
    return ServiceOrStackMatch(services, stack)


def load_current_project(session: CliSession, names: Sequence[str] = (), *, offline: bool = False) -> ComposeProject:
    """Load the project, with the services `names` and their dependencies selected. `offline` omits the stored variables.

    The names can include manual jobs, so do not deploy the project as a whole.
    """
    options = project_options_from(session, {"names": names})
    if offline:
        return load_compose_project(options)
    loader = ProjectLoader(options).with_manual_jobs()
    return loader.with_stored(fetch_variables_for_deploy(session.client, loader.find_name())).load()


def find_project_services(
    session: CliSession, names: Sequence[str] = (), *, skip_undeployed: bool = False
) -> list[Service]:
    """Return the project's deployed services with these compose names, or all of them. Raises CliError if one is missing.

    With `skip_undeployed`, a service is allowed to be missing if the compose file defines it.
    """
    return select_stack_services(session, project_options_from(session, {}), names, skip_undeployed=skip_undeployed)


def find_services_to_start(session: CliSession, names: Sequence[str]) -> list[Service]:
    if names:
        return find_project_services(session, names)
    return create_selector(session).select_to_start()


def find_services_to_stop(session: CliSession, names: Sequence[str], verb: str, *, yes: bool) -> list[Service]:
    """Raises CliError if they belong to another repository, unless the user consents to `verb` them."""
    from cli.stack.confirm.takeover import confirm_takeover  # commands that only read start faster

    selector = create_selector(session)
    if names:
        services = find_project_services(session, names, skip_undeployed=True)
        selector.check_named(services)
    else:
        services = selector.select_to_stop()
    confirm_takeover(session.client, current_project_name(session), selector, services, verb, yes=yes)
    return services


def create_selector(session: CliSession, loader: ProjectLoader | None = None) -> ServiceSelector:
    from cli.stack.service_selection import ServiceSelector  # commands that only read start faster

    loader = loader or ProjectLoader(project_options_from(session, {}))
    stack = loader.find_name(exit_code=1)
    services = select_stack_services(session, ComposeProjectOptions(name=stack), (), skip_undeployed=True)
    return ServiceSelector(session.client, stack, loader, services)


def select_stack_services(
    session: CliSession, options: ComposeProjectOptions, names: Sequence[str], *, skip_undeployed: bool
) -> list[Service]:
    """Implement `find_project_services` for the project that `options` select."""
    stack = project_name(options)
    listed = session.client.get("/services", filters={"label": [f"{STACK_LABEL}={stack}"]})
    deployed = {compose_service_name(service): service for service in listed}
    keys = {service["Spec"]["Name"]: key for key, service in deployed.items()}
    names = [name if name in deployed else keys.get(name, name) for name in names]
    for name in names:
        if name not in deployed and not (skip_undeployed and _is_defined(options, name)):
            known = f"deployed: {', '.join(sorted(deployed))}" if deployed else "run `shoal up` to deploy it"
            raise CliError(f"no such service in stack {stack}: {name} ({known})")
    return [deployed[name] for name in dict.fromkeys(names or sorted(deployed)) if name in deployed]


def _is_defined(options: ComposeProjectOptions, service: str) -> bool:
    try:
        return service in defined_service_names(options)
    except CliError:
        return False
