"""Points out the databases that a deploy to a remote cluster publishes on all addresses."""

from __future__ import annotations

from contextlib import suppress

from cli.api.client import DaemonClient
from cli.compose.find import ComposeProject
from cli.escape import echo, escape_control_chars
from cli.show.prompt import confirm, is_interactive
from common.compose.errors import ComposeError
from common.compose.names import STACK_LABEL
from common.compose.ports import translate_ports
from common.compose.service_names import display_service_name
from common.compose.values import parse_each
from common.specs.database_ports import DatabasePort, find_database_ports


def warn_about_database_ports(client: DaemonClient, project: ComposeProject) -> None:
    _warn(_find_exposed_ports(client, project))


def confirm_new_database_ports(client: DaemonClient, project: ComposeProject, *, yes: bool) -> None:
    """Prompt on a terminal, or else warn, about those that are not published yet. Raises SilentExit if the user declines."""
    ports = _find_exposed_ports(client, project)
    if not ports:
        return

    published = _fetch_published_ports(client, project.name)
    new_ports = [port for port in ports if port not in published]
    if yes or not is_interactive():
        _warn(new_ports)
    elif new_ports:
        confirm(False, "\n".join(map(_format_warning, new_ports)), "Nothing was changed.")


def _find_exposed_ports(client: DaemonClient, project: ComposeProject) -> list[DatabasePort]:
    if not client.is_remote:
        return []
    services = project.compose["services"]
    ports = []
    for name in project.only or services:
        with suppress(ComposeError):  # the manager reports it, together with all other errors
            for entry in parse_each(services[name].get("ports"), name, translate_ports):
                ports += find_database_ports(f"{project.name}_{name}", entry)
    return ports


def _fetch_published_ports(client: DaemonClient, stack: str) -> list[DatabasePort]:
    ports = []
    for service in client.get("/services", filters={"label": [f"{STACK_LABEL}={stack}"]}):
        endpoint = service["Spec"].get("EndpointSpec") or {}
        name = display_service_name(service["Spec"]["Name"], service["Spec"].get("Labels") or {})
        ports += find_database_ports(name, endpoint.get("Ports") or ())
    return ports


def _warn(ports: list[DatabasePort]) -> None:
    for port in ports:
        echo(f"WARNING: {_format_warning(port)}", err=True)


def _format_warning(port: DatabasePort) -> str:
    return escape_control_chars(f"{port.describe()}: {port.suggest_remedy()}")
