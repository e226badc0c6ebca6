"""Implements `shoal inspect`, which finds an object of any kind by name or ID."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import click

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.urls import image_api_path, object_path, with_query
from cli.flags.command import ShoalCommand
from cli.flags.shared import format_option
from cli.names.arguments import names_argument
from cli.names.services import local_project_name
from cli.session import CliSession
from cli.show.objects import print_objects
from cli.show.prompt import is_interactive

_PATH_BUILDERS = {
    "container": lambda name: object_path("containers", name, "json"),
    "image": lambda name: image_api_path(name, "json"),
    "network": lambda name: object_path("networks", name),
    "volume": lambda name: object_path("volumes", name),
    "service": lambda name: object_path("services", name),
    "task": lambda name: object_path("tasks", name),
    "node": lambda name: object_path("nodes", name),
    "secret": lambda name: object_path("secrets", name),
    "config": lambda name: object_path("configs", name),
}
_NOT_FOUND_STATUSES = (404, 400, 406, 503)  # unknown name, or the node is not in a swarm


@click.command(
    cls=ShoalCommand,
    usage="NAME|ID [NAME|ID...]",
    examples=["shoal inspect web", "shoal inspect --type volume -f '{{.Mountpoint}}' data"],
)
@format_option
@click.option("-s", "--size", "sizes", is_flag=True, help="Show total file sizes of containers")
@click.option("--type", "kind", type=click.Choice(list(_PATH_BUILDERS)), help="Only inspect objects of this type")
@names_argument("NAME|ID")
@click.pass_obj
def inspect(session: CliSession, form: str, sizes: bool, kind: str | None, names: tuple[str, ...]) -> None:
    kinds = [kind] if kind else list(_PATH_BUILDERS)
    client = session.client
    prefetched = client.read_ahead(names, lambda name: _build_target(kinds[0], name, sizes))
    print_objects(prefetched, lambda name: _find_by_any_name(client, name, kinds, sizes), form)


def _build_target(kind: str, name: str, sizes: bool) -> str:
    query = {"size": True} if sizes and kind == "container" else {}
    return with_query(_PATH_BUILDERS[kind](name), query)


def _find_by_any_name(client: DaemonClient, name: str, kinds: list[str], sizes: bool) -> Any:
    """On a terminal, also try the local project's short names. Scripts use `inspect` to test whether a name is taken."""
    try:
        return _find_object(client, name, kinds, sizes)
    except ApiError as error:
        if error.status == 404 and is_interactive() and (project := local_project_name()):
            with suppress(ApiError):
                return _find_object(client, f"{project}_{name}", kinds, sizes)
        raise


def _find_object(client: DaemonClient, name: str, kinds: list[str], sizes: bool) -> Any:
    """Return the first object with this name. If only one kind is searched, its error is raised unchanged."""
    for kind in kinds:
        try:
            return client.get(_build_target(kind, name, sizes))
        except ApiError as error:
            if error.status not in _NOT_FOUND_STATUSES or len(kinds) == 1:
                raise
    raise ApiError(404, f"no such object: {name}")
