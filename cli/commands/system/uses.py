"""Implements `shoal who-uses`."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from cli.api.client import Client
from cli.api.errors import ApiError
from cli.api.urls import image_api_path, object_path
from cli.escape import escape_controls
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import list_format_option, name_argument, quiet_option
from cli.session import Session
from cli.show.listing import Columns, print_list


class ResourceKind(NamedTuple):
    """Describes how to search for one kind of resource.

    `filter` is the list filter that finds its consumers. `there` builds the API path that checks whether the resource exists.
    """

    filter: str
    there: Callable[[str], str] | None = None
    containers: bool = True  # whether standalone containers can use it


class ResourceConsumer(NamedTuple):
    used: str
    kind: str
    name: str
    node: str = ""


_KINDS = {
    "secret": ResourceKind("secret", lambda name: object_path("secrets", name), containers=False),
    "config": ResourceKind("config", lambda name: object_path("configs", name), containers=False),
    "network": ResourceKind("network", lambda name: object_path("networks", name)),
    "volume": ResourceKind("volume", lambda name: object_path("volumes", name)),
    "image": ResourceKind("ancestor", lambda name: image_api_path(name, "json")),
    "port": ResourceKind("publish"),
}
_COLUMNS: Columns = {
    "Used": ("USED", lambda user: user.used),
    "Kind": ("KIND", lambda user: user.kind),
    "Name": ("BY", lambda user: user.name),
    "Node": ("NODE", lambda user: user.node),
}

_INCOMPLETE_SEARCH_NOTE = (
    "Not looked at: containers outside of services on other nodes, unless they run with --managers-reach all"
)


@command(
    usage="NAME|PORT",
    examples=["shoal who-uses db_password", "shoal who-uses 8080", "shoal who-uses --type image nginx:1.27"],
)
@grammar.option("--type", "kind", type=grammar.Choice([*_KINDS]), help="Look only for a thing of this kind")
@list_format_option
@quiet_option
@name_argument("SECRET|CONFIG|NETWORK|VOLUME|IMAGE|PORT", "thing")
@grammar.pass_session
def who_uses(session: Session, thing: str, kind: str | None, form: str, quiet: bool) -> None:
    """Shows the services and the containers outside of services that have it, and changes nothing. Stopped ones count, too, except for
    ports."""
    info = session.client.get("/info")
    found = {one: [*_find_consumers(session.client, one, thing, info["Name"])] for one in _candidate_kinds(kind, thing)}
    known = [one for one, users in found.items() if users or _resource_exists(session.client, one, thing)]
    if not known:
        raise ApiError(404, f"no such {kind or 'thing'}: {thing}")
    users = sorted(user for one in known for user in found[one])
    if users or form or quiet:
        print_list(users, _COLUMNS, [*_COLUMNS], form=form, quiet="Name" if quiet else "")
    else:
        print(f"Nothing uses {' or '.join(known)} {escape_controls(thing)}.")
    if any(_KINDS[one].containers for one in known) and (info.get("Swarm") or {}).get("Nodes", 1) > 1:
        print(_INCOMPLETE_SEARCH_NOTE, file=sys.stderr)


def _candidate_kinds(kind: str | None, thing: str) -> list[str]:
    """Return the kinds that `thing` may refer to. A port is written as "80", "80/udp" or "8000-8010"."""
    if kind:
        return [kind]
    is_port = thing.partition("/")[0].replace("-", "").isdecimal()
    return ["port"] if is_port else [one for one in _KINDS if one != "port"]


def _find_consumers(client: Client, kind: str, thing: str, here: str) -> Iterator[ResourceConsumer]:
    """Yield the services and standalone containers that use a resource. `here` is the name of the queried node."""
    wanted = {_KINDS[kind].filter: [thing]}
    used = f"{kind} {thing}"
    for service in _list_or_empty(client, "/services", filters=wanted):
        yield ResourceConsumer(used, "service", service["Spec"]["Name"])
    if _KINDS[kind].containers:
        query = {"all": True, "filters": {**wanted, "is-task": ["false"]}}
        own = [{"Node": here, **container} for container in _list_or_empty(client, "/containers/json", **query)]
        known = {
            container["Id"]: container for container in (*_list_or_empty(client, "/shoal/v1/containers", **query), *own)
        }
        for container in known.values():
            yield ResourceConsumer(used, "container", container["Names"][0].removeprefix("/"), container["Node"])


def _list_or_empty(client: Client, path: str, **query: Any) -> list[dict[str, Any]]:
    """List objects. Return [] if the node is not in a cluster or not a manager, or if the daemon is Docker's."""
    try:
        found = client.get(path, **query)
    except ApiError as error:
        if error.status in (404, 406, 503):
            return []
        raise
    return list(found["Containers"] if isinstance(found, dict) else found)


def _resource_exists(client: Client, kind: str, thing: str) -> bool:
    path = _KINDS[kind].there
    if path is None:
        return True
    try:
        client.get(path(thing))
    except ApiError:
        return False
    return True
