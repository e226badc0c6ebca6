"""Implements `shoal ps`."""

from __future__ import annotations

import json
import sys
from typing import TYPE_CHECKING, Any

import click

from cli.api.client import DaemonClient
from cli.api.urls import object_path
from cli.flags.command import ShoalCommand
from cli.flags.shared import filter_option, list_format_option, no_trunc_option, quiet_option
from cli.names.containers import run_on_container_or_services
from cli.names.services import ServiceOrStackMatch
from cli.session import CliSession
from cli.show.listing import Columns, format_labels, print_list
from cli.show.node_scope import print_single_node_hint
from cli.show.ports import format_container_ports
from cli.show.units import ellipsize, format_age, format_local_time, format_rfc3339, short_id
from cli.stack.arguments import targets_argument
from common.text.sizes import format_size

if TYPE_CHECKING:
    from common.responses.nodes import ClusterContainersJson

MINOR_CONTAINER_COLUMNS = ("Command", "RunningFor", "Image")

DEFAULT_COLUMNS = ["ID", "Image", "Command", "RunningFor", "Status", "Ports", "Names"]


@click.command(
    cls=ShoalCommand,
    usage="[CONTAINER|SERVICE|STACK...]",
    examples=[
        "shoal ps -a",
        "shoal ps shop_web",
        "shoal ps -f status=exited -q",
        "shoal ps --cluster",
        "shoal ps --format 'table {{.Names}}\\t{{.Status}}'",
    ],
)
@click.option("-a", "--all", "everything", is_flag=True, help="Show all containers (default shows just running)")
@click.option("--cluster", is_flag=True, help="Show service containers on all nodes")
@filter_option("status=running, name=web, label=tier=front, health=healthy")
@list_format_option
@click.option("-n", "--last", type=int, default=-1, help="Show the newest N containers, in any state")
@click.option("-l", "--latest", is_flag=True, help="Show the newest container, in any state")
@no_trunc_option
@quiet_option
@click.option("-s", "--size", "sizes", is_flag=True, help="Show total file sizes")
@targets_argument(required=False)
@click.pass_obj
def ls(
    session: CliSession,
    everything: bool,
    cluster: bool,
    filters: dict[str, list[str]],
    form: str,
    last: int,
    latest: bool,
    no_trunc: bool,
    quiet: bool,
    sizes: bool,
    names: tuple[str, ...],
) -> None:
    if latest:
        last = 1
    limit = last if last > 0 else None
    sizes = sizes or ".Size" in form
    query = {"all": everything or limit is not None, "limit": limit, "size": sizes}
    client = session.client
    containers = (
        _list_by_names(client, names, filters, query)
        if names
        else list_containers(client, cluster, filters=filters, **query)
    )
    cluster = cluster or len({container.get("Node") for container in containers}) > 1
    visible = [*DEFAULT_COLUMNS, *(["Node"] if cluster else []), *(["Size"] if sizes else [])]
    columns = container_list_columns(not no_trunc, digests=bool(form))
    print_list(
        containers,
        columns,
        visible,
        form=form,
        quiet="ID" if quiet else "",
        trunc=not no_trunc,
        minor=MINOR_CONTAINER_COLUMNS,
        raw=raw_container_fields,
    )
    if not (cluster or names or quiet or form):
        print_single_node_hint(session.endpoint, "containers")


def _list_by_names(
    client: DaemonClient, names: tuple[str, ...], filters: dict[str, list[str]], query: dict[str, Any]
) -> list[dict[str, Any]]:
    """List the named containers, and the containers of the named services on all nodes."""
    matches: dict[str, dict[str, Any]] = {}

    def container_filters(name: str) -> list[tuple[bool, str, str]]:
        return [(False, "id", client.get(object_path("containers", name, "json"))["Id"])]

    def service_filters(matches: ServiceOrStackMatch) -> list[tuple[bool, str, str]]:
        return [(True, "label", f"com.docker.swarm.service.id={service['ID']}") for service in matches.services]

    for name in names:
        for cluster, key, value in run_on_container_or_services(client, name, container_filters, service_filters):
            combined = {**filters, key: [*filters.get(key, []), value]}
            matches |= {
                container["Id"]: container for container in list_containers(client, cluster, filters=combined, **query)
            }
    return [*matches.values()]


def list_containers(client: DaemonClient, cluster: bool, **query: Any) -> list[dict[str, Any]]:
    """List this node's containers, or all nodes' service containers with `cluster`. Warn about missing nodes."""
    if not cluster:
        return list(client.get("/containers/json", **query))
    response: ClusterContainersJson = client.get("/shoal/v1/containers", **query)
    for warning in response["Warnings"]:
        print(f"WARNING: {warning}", file=sys.stderr)
    return list(response["Containers"])


def container_list_columns(trunc: bool, *, digests: bool = True) -> Columns:
    """Return the columns of a container list. `digests` also shows the digests of tagged images."""
    return {
        "ID": ("CONTAINER ID", lambda c: short_id(c["Id"]) if trunc else c["Id"]),
        "Image": ("IMAGE", lambda c: _format_image(c["Image"], digests) if trunc else c["Image"]),
        "Command": (
            "COMMAND",
            lambda c: json.dumps(ellipsize(c["Command"], 20) if trunc else c["Command"], ensure_ascii=False),
        ),
        "RunningFor": ("CREATED", lambda c: format_age(c["Created"])),
        "Status": ("STATUS", lambda c: c["Status"]),
        "Ports": ("PORTS", lambda c: format_container_ports(c.get("Ports") or [])),
        "Names": ("NAMES", lambda c: _format_names(c, trunc)),
        "Node": ("NODE", lambda c: c.get("Node") or ""),
        "Size": ("SIZE", _format_disk_usage),
        "State": ("STATE", lambda c: c["State"]),
        "CreatedAt": ("CREATED AT", lambda c: format_local_time(c["Created"])),
        "Labels": ("LABELS", lambda c: format_labels(c.get("Labels"))),
        "Mounts": ("MOUNTS", lambda c: ",".join(_format_mount(m, trunc) for m in c.get("Mounts") or [])),
        "LocalVolumes": (
            "LOCAL VOLUMES",
            lambda c: str(sum(m.get("Driver") == "local" for m in c.get("Mounts") or [])),
        ),
        "Networks": ("NETWORKS", lambda c: ",".join((c.get("NetworkSettings") or {}).get("Networks") or {})),
    }


def _format_image(image: str, digests: bool) -> str:
    if image.startswith("sha256:"):
        return short_id(image)
    name = image.partition("@")[0]
    return name if not digests and ":" in name.rpartition("/")[2] else image


def _format_names(container: dict[str, Any], trunc: bool) -> str:
    names = [name.removeprefix("/") for name in container.get("Names") or []]
    return ",".join(name for name in names if not trunc or "/" not in name)


def _format_mount(mount: dict[str, Any], trunc: bool) -> str:
    name = mount.get("Name") or mount.get("Source") or ""
    return ellipsize(name, 15) if trunc else name


def _format_disk_usage(container: dict[str, Any]) -> str:
    written, total = container.get("SizeRw") or 0, container.get("SizeRootFs") or 0
    return f"{format_size(written, 3)} (virtual {format_size(total, 3)})" if total else format_size(written, 3)


def raw_container_fields(container: dict[str, Any]) -> dict[str, object]:
    return {"CreatedAt": format_rfc3339(container["Created"]), "Size": container.get("SizeRw")}
