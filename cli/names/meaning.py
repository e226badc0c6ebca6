"""What a name means that no container has: a service, as `shop_web` or as the compose file here calls it, or a stack.

Managers know tasks (`shop_web.1`) as names of containers.
"""

from __future__ import annotations

import re
from typing import Any, NamedTuple

from cli.api.client import Client
from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path
from common.compose.names import STACK_LABEL

Service = dict[str, Any]
SIMILARITY_CUTOFF = 0.75  # how much alike names are that may be confused, of 1
MAX_SUGGESTIONS = 4  # names


class ServiceMatch(NamedTuple):
    """One service, or all of a `stack`."""

    services: list[Service]
    stack: str = ""

    @property
    def single_service(self) -> Service:
        """For what only one service can do. Raises CliError."""
        if len(self.services) > 1:
            names = ", ".join(service["Spec"]["Name"] for service in self.services)
            raise CliError(f"{self.stack} is a stack: name one of its services, {names}")
        return self.services[0]


def is_no_such_container(error: ApiError) -> bool:
    """Whether the daemon refused because there is no such container. Of one on another node it says more."""
    return error.status == 404 and re.search(r"No such container: \S*$", error.reason) is not None


def resolve_service_or_stack(client: Client, name: str, refusal: ApiError) -> ServiceMatch:
    """`refusal`: what the daemon said of a container of that name. Raises it, with names that may have been meant, where there is nothing
    else either; CliError where there is more than one."""
    if not is_no_such_container(refusal):
        raise refusal
    return (
        find_service_or_stack(client, name, refusal)
        or _match_service_id(client, name)
        or _raise_not_found(client, name, refusal)
    )


def find_service_or_stack(client: Client, name: str, refusal: ApiError) -> ServiceMatch | None:
    """What is called so. Raises CliError where that is more than one, and the refusal where nobody can tell."""
    scoped = f"{project}_{name}" if (project := _local_project_name()) else name
    try:
        found = {
            service["Spec"]["Name"]: service for service in client.get("/services", filters={"name": [name, scoped]})
        }
    except ApiError:
        raise refusal from None  # this node is in no cluster, or the user may not see its services
    full = ServiceMatch([found[name]]) if name in found else _match_stack(found.values(), name)
    if scoped == name or scoped not in found:
        return full
    if full:
        other = f"stack {name}" if full.stack else f"service {name} ({full.services[0]['ID'][:12]})"
        raise CliError(f"{name} is ambiguous: service {scoped}, of the compose file here, or {other}")
    return ServiceMatch([found[scoped]])


def service_stack_name(service: Service) -> str:
    return str((service["Spec"].get("Labels") or {}).get(STACK_LABEL, ""))


def compose_service_name(service: Service) -> str:
    """As its compose file calls it."""
    return str(service["Spec"]["Name"]).removeprefix(f"{service_stack_name(service)}_")


def short_container_name(name: str) -> str:
    """A task's container without the task's id: "web.1"."""
    name = name.removeprefix("/")
    service, _, rest = name.partition(".")
    slot, _, task = rest.partition(".")
    return f"{service}.{slot}" if slot.isdigit() and len(task) == 25 else name


def _match_stack(services: Any, name: str) -> ServiceMatch | None:
    """The names of a stack's services begin with its own."""
    found = [service for service in services if service_stack_name(service) == name]
    return ServiceMatch(sorted(found, key=compose_service_name), name) if found else None


def _match_service_id(client: Client, name: str) -> ServiceMatch | None:
    try:
        return ServiceMatch([client.get(object_path("services", name))])
    except ApiError:
        return None


def _local_project_name() -> str:
    """The name of the compose project here, "" where there is none."""
    from cli.compose.find import ProjectOptions, project_name

    try:
        return project_name(ProjectOptions())
    except CliError:
        return ""


def _raise_not_found(client: Client, name: str, refusal: ApiError) -> ServiceMatch:
    is_here = f". The compose file here has it: `shoal up {name}` starts it"
    hint = is_here if _is_in_compose_file(name) else _suggest_similar_names(client, name)
    raise ApiError(refusal.status, refusal.reason + hint, refusal.exit_code) from None


def _is_in_compose_file(name: str) -> bool:
    from cli.compose.find import default_project_services

    try:
        return name in default_project_services()
    except CliError:
        return False


def _suggest_similar_names(client: Client, name: str) -> str:
    import difflib

    services = client.get("/services")
    known = {service["Spec"]["Name"] for service in services} | {
        service_stack_name(service) for service in services
    } - {""}
    known |= {
        short_container_name(one) for c in client.get("/containers/json", all=True) for one in c.get("Names") or ()
    }
    alike = [one for one in sorted(known) if one.startswith(name) or one.endswith(f"_{name}")]
    for one in (name, f"{_local_project_name()}_{name}"):
        alike = alike or difflib.get_close_matches(one, known, n=1, cutoff=SIMILARITY_CUTOFF)
    return f". Did you mean {' or '.join(alike[:MAX_SUGGESTIONS])}?" if alike else ""
