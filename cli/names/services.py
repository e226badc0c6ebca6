"""Resolves a name that matches no container to a service or a stack.

A service matches by its full name (`shop_web`) or by its name in the local compose file. Task names (`shop_web.1`) need no
handling here, because managers accept them as container names.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Any, NamedTuple

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path
from common.compose.labels import STACK_LABEL
from common.compose.service_names import cluster_service_name, compose_service_key, derived_service_names
from common.one_off import ONE_OFF_LABEL
from common.reasons import ErrorCode
from common.text.suggest import most_similar

Service = dict[str, Any]
SIMILARITY_CUTOFF = 0.75  # minimum similarity, from 0 to 1, for "Did you mean"
MAX_SUGGESTIONS = 4


class ServiceOrStackMatch(NamedTuple):
    """Holds the result of a lookup: one service, or all services of `stack`."""

    services: list[Service]
    stack: str = ""

    @property
    def single_service(self) -> Service:
        """The only matching service. Raises CliError if the name matched a stack with several."""
        if len(self.services) > 1:
            names = ", ".join(service["Spec"]["Name"] for service in self.services)
            raise CliError(f"{self.stack} is a stack: specify one of its services ({names})")
        return self.services[0]


def is_no_such_container(error: ApiError) -> bool:
    """Return whether the container does not exist. One on another node has a different code."""
    return error.status == 404 and error.code == ErrorCode.NO_SUCH_CONTAINER


def resolve_service_or_stack(client: DaemonClient, name: str, error: ApiError) -> ServiceOrStackMatch:
    """Resolve a name to a service or stack after the container lookup failed with `error`.

    If nothing matches, raises `error` with suggestions added. Raises CliError if the name is ambiguous.
    """
    if not is_no_such_container(error):
        raise error
    return (
        find_service_or_stack(client, name, error)
        or _match_id_or_display_name(client, name)
        or _raise_not_found(client, name, error)
    )


def find_service_or_stack(client: DaemonClient, name: str, error: ApiError) -> ServiceOrStackMatch | None:
    """Find a service or stack by name. Raises CliError for an ambiguous name. Raises `error` if listing services fails."""
    scoped = cluster_service_name(project, name) if (project := local_project_name()) else name
    try:
        by_name = {
            service["Spec"]["Name"]: service for service in client.get("/services", filters={"name": [name, scoped]})
        }
    except ApiError:
        raise error from None  # not in a cluster, or no permission to list services
    exact = ServiceOrStackMatch([by_name[name]]) if name in by_name else _match_stack(by_name.values(), name)
    if scoped == name or scoped not in by_name:
        return exact
    if exact:
        other = f"stack {name}" if exact.stack else f"service {name} ({exact.services[0]['ID'][:12]})"
        raise CliError(f"{name} is ambiguous: it matches both service {scoped} from the local compose file and {other}")
    return ServiceOrStackMatch([by_name[scoped]])


def service_stack_name(service: Service) -> str:
    return str((service["Spec"].get("Labels") or {}).get(STACK_LABEL, ""))


def is_one_off(service: Service) -> bool:
    return ONE_OFF_LABEL in (service["Spec"].get("Labels") or {})


def has_tty(service: Service) -> bool:
    return bool((service["Spec"]["TaskTemplate"].get("ContainerSpec") or {}).get("TTY"))


def compose_service_name(service: Service) -> str:
    """Return the service's name in its compose file."""
    return compose_service_key(service["Spec"]["Name"], service["Spec"].get("Labels") or {})


def short_container_name(name: str) -> str:
    """Strip the task ID from the name of a task's container, leaving "web.1"."""
    name = name.removeprefix("/")
    service, _, rest = name.partition(".")
    slot, _, task = rest.partition(".")
    return f"{service}.{slot}" if slot.isdigit() and len(task) == 25 else name


def _match_stack(services: Any, name: str) -> ServiceOrStackMatch | None:
    """Match a stack among services listed by name prefix. A stack's service names all start with the stack name."""
    members = [service for service in services if service_stack_name(service) == name]
    return ServiceOrStackMatch(sorted(members, key=compose_service_name), name) if members else None


def _match_id_or_display_name(client: DaemonClient, name: str) -> ServiceOrStackMatch | None:
    service = find_first_service(client, [name, *derived_service_names(name)])
    return ServiceOrStackMatch([service]) if service else None


def find_first_service(client: DaemonClient, names: Iterable[str], **query: Any) -> Service | None:
    for name in names:
        with suppress(ApiError):
            return dict(client.get(object_path("services", name), **query))
    return None


def local_project_name() -> str:
    """Return the name of the project in the current directory, or "" if there is none."""
    from cli.compose.find import ComposeProjectOptions, project_name

    try:
        return project_name(ComposeProjectOptions())
    except CliError:
        return ""


def _raise_not_found(client: DaemonClient, name: str, error: ApiError) -> ServiceOrStackMatch:
    from cli.compose.find import is_in_compose_file

    up_hint = f". It is defined in the local compose file: run `shoal up {name}` to start it"
    hint = up_hint if is_in_compose_file(name) else _suggest_similar_names(client, name)
    raise ApiError(error.status, error.reason + hint, error.exit_code) from None


def _container_name(service: Service) -> str:
    container = service["Spec"].get("TaskTemplate", {}).get("ContainerSpec") or {}
    return str(container.get("ContainerName", ""))


def _suggest_similar_names(client: DaemonClient, name: str) -> str:
    services = client.get("/services")
    if holders := sorted(service["Spec"]["Name"] for service in services if _container_name(service) == name):
        return f". It is the container_name of {' and '.join(holders)}: use the service's name"
    names = {service["Spec"]["Name"] for service in services} | {
        service_stack_name(service) for service in services
    } - {""}
    names |= {
        short_container_name(other) for c in client.get("/containers/json", all=True) for other in c.get("Names") or ()
    }
    similar = [other for other in sorted(names) if other.startswith(name) or other.endswith(f"_{name}")]
    for other in (name, f"{local_project_name()}_{name}"):
        similar = similar or most_similar(other, names, SIMILARITY_CUTOFF)
    return f". Did you mean {' or '.join(similar[:MAX_SUGGESTIONS])}?" if similar else ""
