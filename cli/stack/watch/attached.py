"""Decides which logs an attached `shoal up` shows, when it returns, and what Ctrl-C stops."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING, NamedTuple

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.find import ComposeProject, find_service_key
from cli.escape import echo
from cli.names.actions import stop_services_and_wait
from cli.names.services import Service, compose_service_name
from common.compose.names import STACK_LABEL
from common.compose.runtime_policy import runtime_policy
from common.compose.service_names import is_pre_start_job
from common.compose.values import as_bool

if TYPE_CHECKING:
    from cli.stack.deployed.node import DeployTargetNode
    from cli.stack.up_options import UpOptions
    from common.responses.plans import Plan

EARLY_LOGS_TIMEOUT = 1  # seconds for the services to get their addresses, which are printed above the logs


class Attachment(NamedTuple):
    """Names the services of an attached `up` by their keys. It returns once the `awaited` ones have exited, and stops only `owned` ones."""

    logged: Collection[str]
    awaited: Collection[str]
    owned: Collection[str]
    fails_with_dependency: bool = False
    has_prefixes: bool = True
    has_timestamps: bool = False


def choose_attachment(node: DeployTargetNode, project: ComposeProject, options: UpOptions) -> Attachment:
    """`up SERVICE` waits for only the named services. Raises CliError.

    On a development node, it also neither follows nor stops their dependencies, which may serve others.
    """
    is_development = options.follows_logs and node.is_development
    selected = [*(project.only or project.compose["services"])]
    attached = _find_selected(project, selected, options.attach, "--attach")
    excluded = _find_selected(project, project.compose.declared_services, options.no_attach, "--no-attach")
    named = _with_pre_start_jobs(options.names, selected)
    owned = named if named and is_development else selected

    candidates = selected if options.attach_dependencies else owned
    requested = [name for name in attached or candidates if name not in excluded]
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
        logged = [name for name in requested if attached or _is_attached_by_default(project, name)]
    return Attachment(
        logged=logged,
        awaited=named or requested or selected,
        owned=owned,
        fails_with_dependency=is_development or bool(named),
        has_prefixes=not options.no_log_prefix,
        has_timestamps=options.timestamps,
    )


def _find_selected(project: ComposeProject, available: Collection[str], names: Iterable[str], option: str) -> list[str]:
    keys = [find_service_key(project.compose, name) for name in names]
    for key in keys:
        if key not in available:
            raise CliError(f"{option}: no such service: {key} (available: {', '.join(available)})")
    return _with_pre_start_jobs(keys, available)


def _with_pre_start_jobs(names: Collection[str], available: Iterable[str]) -> list[str]:
    return [key for key in available if key in names or any(is_pre_start_job(key, name) for name in names)]


def _is_attached_by_default(project: ComposeProject, name: str) -> bool:
    return as_bool(project.compose["services"][name].get("attach", True), f"services.{name}.attach")


def _list_deployed_services(client: DaemonClient, plan: Plan) -> list[Service]:
    """Return the plan's services, which include neither orphans nor one-off commands."""
    names = {step["Name"] for step in plan["Steps"] if step["Kind"] == "service" and step["Action"] != "remove"}
    listed = client.get("/services", filters={"label": [f"{STACK_LABEL}={plan['Name']}"]})
    return [service for service in listed if service["Spec"]["Name"] in names]


def shows_logs_early(client: DaemonClient, plan: Plan) -> bool:
    """Return whether the new code stays even if it fails, so that there is no outcome to wait for."""
    if any(step.get("FailureAction", "continue") != "continue" for step in plan["Steps"]):
        return False
    deployed = _list_deployed_services(client, plan)
    return any(runtime_policy(service["Spec"]["Labels"]).replaces_despite_failure for service in deployed)


def find_services_to_stop(client: DaemonClient, plan: Plan, attachment: Attachment) -> list[Service]:
    owned = [each for each in _list_deployed_services(client, plan) if compose_service_name(each) in attachment.owned]
    return [service for service in owned if runtime_policy(service["Spec"]["Labels"]).stops_on_interrupt]


def stop_interrupted_services(client: DaemonClient, services: list[Service], *, is_named: bool) -> None:
    try:
        names = ", ".join(sorted(map(compose_service_name, services)))
        echo(f"\nStopping {names}. Press Ctrl-C again to kill.", err=True)
        stop_services_and_wait(client, services, None, is_named=is_named)
    except KeyboardInterrupt:
        stop_services_and_wait(client, services, 0, is_named=is_named)
