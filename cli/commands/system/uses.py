"""Implements `shoal who-uses`."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.urls import image_api_path, object_path
from cli.escape import escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option, quiet_option
from cli.names.arguments import name_argument
from cli.names.services import local_project_name
from cli.session import CliSession
from cli.show.listing import Columns, print_list

if TYPE_CHECKING:
    from common.responses.cluster import ReferenceJson
    from common.responses.nodes import ClusterContainersJson


class ResourceKind(NamedTuple):
    """Describes how to search for one kind of resource.

    `filter` names the API filter that finds the resource's consumers. `api_path` builds the path used to check that the resource
    exists.
    """

    filter: str
    api_path: Callable[[str], str] | None = None
    containers: bool = True  # whether standalone containers can use it


class ResourceConsumer(NamedTuple):
    used: str
    kind: str
    name: str
    node: str = ""
    needed_for: str = ""  # one of _IDLE_REASONS if no task uses the resource now


_KINDS = {
    "secret": ResourceKind("secret", lambda name: object_path("secrets", name), containers=False),
    "config": ResourceKind("config", lambda name: object_path("configs", name), containers=False),
    "network": ResourceKind("network", lambda name: object_path("networks", name)),
    "volume": ResourceKind("volume", lambda name: object_path("volumes", name)),
    "image": ResourceKind("ancestor", lambda name: image_api_path(name, "json")),
    "port": ResourceKind("publish"),
}
_COLUMNS: Columns = {
    "Used": ("RESOURCE", lambda user: user.used),
    "Kind": ("KIND", lambda user: user.kind),
    "Name": ("USED BY", lambda user: user.name),
    "Node": ("NODE", lambda user: user.node),
    "NeededFor": ("NEEDED FOR", lambda user: user.needed_for),
}

_REFERENCES_PATH = "/shoal/v1/cluster/references"
_IDLE_REASONS = ("rollback", "scale-up", "repository", "previews")
_UNAVAILABLE_STATUSES = (404, 406, 503)  # the daemon is Docker Engine, or is not a manager
_HEX_ID = re.compile(r"[0-9a-f]{64}")  # of an image, or the name of an anonymous volume
_IMAGE_ID_PREFIX = re.compile(r"(sha256:)?[0-9a-f]{4,64}")  # a shorter word, such as db, is rarely meant as one
_SERVICE_NAME_LABEL = "com.docker.swarm.service.name"
_WORKER_NOTE = (
    "Note: a worker cannot list services and rollbacks. On a manager, run `shoal who-uses` with the image's name"
)
_INCOMPLETE_SEARCH_NOTE = (
    "Note: standalone containers on other nodes are included only if those nodes run with --managers-reach all"
)


@click.command(
    cls=ShoalCommand,
    usage="NAME|PORT",
    examples=["shoal who-uses db_password", "shoal who-uses 8080", "shoal who-uses --type image nginx:1.27"],
)
@click.option("--type", "kind", type=click.Choice([*_KINDS]), help="Only search for resources of this type")
@list_format_option
@quiet_option
@name_argument("SECRET|CONFIG|NETWORK|VOLUME|IMAGE|PORT", "thing")
@click.pass_obj
def who_uses(session: CliSession, thing: str, kind: str | None, form: str, quiet: bool) -> None:
    """Lists the services and standalone containers that use the resource. Stopped ones are included, except when searching for a port.

    Those that need it only for a rollback, after scaling up or to read a repository are listed too, except with --quiet.
    """
    info = session.client.get("/info")
    by_kind = _find_resources(session.client, kind, thing, info["Name"])
    if not by_kind and (project := local_project_name()) and "port" not in _candidate_kinds(kind, thing):
        by_kind = _find_resources(session.client, kind, f"{project}_{thing}", info["Name"])
    if not by_kind:
        raise ApiError(404, f"no such {kind or 'resource'}: {thing}")

    kinds = [*by_kind]
    users = sorted(user for k in kinds for user in by_kind[k] if not (quiet and user.needed_for))
    if users or form or quiet:
        print_list(users, _COLUMNS, [*_COLUMNS], form=form, quiet="Name" if quiet else "")
    elif "image" in kinds and _is_worker(info):
        print(f"No standalone container on this node uses image {escape_control_chars(thing)}.")
        print(_WORKER_NOTE, file=sys.stderr)
    else:
        print(f"Nothing uses {' or '.join(kinds)} {escape_control_chars(thing)}.")
    if any(_KINDS[k].containers for k in kinds) and (info.get("Swarm") or {}).get("Nodes", 1) > 1:
        print(_INCOMPLETE_SEARCH_NOTE, file=sys.stderr)


def _is_worker(info: dict[str, Any]) -> bool:
    swarm = info.get("Swarm") or {}
    return swarm.get("LocalNodeState") == "active" and not swarm.get("ControlAvailable")


def _find_resources(
    client: DaemonClient, kind: str | None, name: str, node_name: str
) -> dict[str, list[ResourceConsumer]]:
    """Return the consumers of each kind of resource that exists under this name."""
    by_kind = {k: [*_find_consumers(client, k, name, node_name)] for k in _candidate_kinds(kind, name)}
    return {k: users for k, users in by_kind.items() if users or _resource_exists(client, k, name)}


def _candidate_kinds(kind: str | None, name: str) -> list[str]:
    """Return the kinds that `name` may refer to. A port is written as "80", "80/udp" or "8000-8010"."""
    if kind:
        return [kind]
    is_port = name.partition("/")[0].replace("-", "").isdecimal()
    return ["port"] if is_port else [k for k in _KINDS if k != "port"]


def _find_consumers(client: DaemonClient, kind: str, name: str, node_name: str) -> Iterator[ResourceConsumer]:
    """Yield the services and standalone containers that use a resource. `node_name` is the name of the queried node."""
    filters = {_KINDS[kind].filter: [name]}
    used = f"{kind} {name}"
    aliases = _list_image_names(client, name) if kind == "image" else [name]
    consumers = (each for alias in aliases for each in _find_cluster_consumers(client, kind, alias, used))
    by_holder: dict[tuple[str, str], ResourceConsumer] = {}
    for consumer in sorted(consumers):  # a current use outranks a rollback
        by_holder.setdefault((consumer.kind, consumer.name), consumer)
    yield from by_holder.values()

    if kind == "volume" and (owner := _find_anonymous_volume_owner(client, name)):
        yield ResourceConsumer(used, "service", owner)
    if _KINDS[kind].containers:
        query = {"all": True, "filters": {**filters, "is-task": ["false"]}}
        local = [{"Node": node_name, **container} for container in _list_or_empty(client, "/containers/json", **query)]
        by_id = {container["Id"]: container for container in (*_list_cluster_containers(client, **query), *local)}
        for container in by_id.values():
            yield ResourceConsumer(used, "container", container["Names"][0].removeprefix("/"), container["Node"])


def _find_cluster_consumers(client: DaemonClient, kind: str, name: str, used: str) -> Iterator[ResourceConsumer]:
    is_image_id = kind == "image" and bool(_HEX_ID.fullmatch(name))  # the filter rejects it as an invalid name
    for service in () if is_image_id else _list_or_empty(client, "/services", filters={_KINDS[kind].filter: [name]}):
        yield ResourceConsumer(used, "service", service["Spec"]["Name"])
    for reference in () if kind == "port" or is_image_id else _list_references(client, kind, name):
        if reference["Reason"] in _IDLE_REASONS:
            yield ResourceConsumer(used, reference["Kind"], reference["Name"], needed_for=reference["Reason"])


def _list_image_names(client: DaemonClient, name: str) -> list[str]:
    """Return the names under which managers may know an image. Only the node can resolve an ID."""
    if not _IMAGE_ID_PREFIX.fullmatch(name):
        return [name]
    try:
        image = client.get(image_api_path(name, "json"))
    except ApiError:
        return [name]
    short_id = image["Id"].removeprefix("sha256:")[:12]
    return [*dict.fromkeys((name, image["Id"], short_id, *(image["RepoTags"] or ()), *(image["RepoDigests"] or ())))]


def _find_anonymous_volume_owner(client: DaemonClient, name: str) -> str:
    """Return the name of the service whose task has this anonymous volume, or "". No spec names such a volume."""
    if not _HEX_ID.fullmatch(name):
        return ""
    query = {"all": True, "filters": {"volume": [name], "is-task": ["true"]}}
    containers = _list_or_empty(client, "/containers/json", **query) or _list_cluster_containers(client, **query)
    return str(containers[0]["Labels"].get(_SERVICE_NAME_LABEL, "")) if containers else ""


def _list_or_empty(client: DaemonClient, path: str, **query: Any) -> list[dict[str, Any]]:
    try:
        return list(client.get(path, **query))
    except ApiError as error:
        if error.status not in _UNAVAILABLE_STATUSES:
            raise
        return []


def _list_references(client: DaemonClient, kind: str, name: str) -> list[ReferenceJson]:
    try:
        references: list[ReferenceJson] = client.get(_REFERENCES_PATH, kind=kind, name=name)
    except ApiError as error:
        if error.status not in _UNAVAILABLE_STATUSES:
            raise
        return []
    return references


def _list_cluster_containers(client: DaemonClient, **query: Any) -> list[dict[str, Any]]:
    try:
        response: ClusterContainersJson = client.get("/shoal/v1/containers", **query)
    except ApiError as error:
        if error.status not in _UNAVAILABLE_STATUSES:
            raise
        return []
    return response["Containers"]


def _resource_exists(client: DaemonClient, kind: str, name: str) -> bool:
    path = _KINDS[kind].api_path
    if path is None:
        return True
    try:
        client.get(path(name))
    except ApiError:
        return False
    return True
