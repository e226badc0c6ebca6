"""Fetches object names from the daemon for shell completion."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.names.services import service_stack_name, short_container_name
from cli.session import CliSession

_LIST_PATHS = {"NODE": "/nodes", "SECRET": "/secrets", "CONFIG": "/configs", "SERVICE": "/services"}


def complete_names(session: CliSession, metavar: str, prefix: str) -> list[str]:
    """Return the names that start with `prefix`, or [] if the daemon is unreachable.

    `metavar` lists the accepted kinds as the help shows them, such as "CONTAINER|SERVICE".
    """
    names: set[str] = set()
    for kind in metavar.partition(" ")[0].split("|"):
        try:
            names.update(_list_names(session.client, kind))
        except CliError:  # no daemon, no cluster or no permission
            continue
    return sorted(name for name in names if name.startswith(prefix))


def _list_names(client: DaemonClient, kind: str) -> Iterator[str]:
    if kind == "CONTAINER":
        for container in client.get("/containers/json", all=True):
            yield from map(short_container_name, container.get("Names") or ())
    elif kind == "STACK":
        yield from filter(None, map(service_stack_name, client.get("/services")))
    elif kind == "NETWORK":
        yield from (network["Name"] for network in client.get("/networks"))
    elif kind == "VOLUME":
        yield from (volume["Name"] for volume in client.get("/volumes").get("Volumes") or ())
    elif kind == "IMAGE":
        yield from (tag for image in client.get("/images/json") for tag in image.get("RepoTags") or ())
    elif kind in _LIST_PATHS:
        objects = client.get(_LIST_PATHS[kind])
        counts = Counter(map(_object_name, objects))  # nodes may share a hostname
        yield from (name if counts[name] == 1 else obj["ID"] for obj in objects if (name := _object_name(obj)))


def _object_name(obj: dict[str, Any]) -> str:
    return str(obj["Spec"].get("Name") or (obj.get("Description") or {}).get("Hostname") or "")
