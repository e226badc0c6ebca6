"""Reports on which nodes a deployed stack keeps host data and publishes node-local ports, and warns about data in unexpected places."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from cli.api.client import DaemonClient
from cli.api.urls import object_path
from cli.escape import echo, escape_control_chars
from common.text.addresses import join_host_port
from common.text.name_lists import format_name_list

if TYPE_CHECKING:
    from cli.stack.deployed.node import DeployTargetNode
    from common.responses.services import PinListingJson

PINS_PATH = "/shoal/v1/cluster/pins"
_MAX_LISTED_NODES = 5
_MAX_LISTED_PATHS = 3


def print_data_locations(node: DeployTargetNode, stack: str) -> None:
    """Print the note and the warnings that need running tasks, such as those about the volumes that images declare."""
    listing: PinListingJson = node.client.get(PINS_PATH, stack=stack)
    host_data = listing.get("HostData")
    if host_data and not node.is_only_node:
        echo(f"Note: {escape_control_chars(describe_host_data(stack, host_data))}", err=True)
    for warning in listing["Warnings"]:
        echo(f"WARNING: {escape_control_chars(warning)}", err=True)


def describe_host_data(stack: str, paths_by_node: Mapping[str, Sequence[str]]) -> str:
    places = [f"node {node} ({format_name_list(paths, _MAX_LISTED_PATHS)})" for node, paths in paths_by_node.items()]
    return (
        f"stack {stack} keeps its host data on {format_name_list(places, _MAX_LISTED_NODES)}. "
        "Shoal moves, replicates and backs up only named volumes"
    )


def node_port_addresses(client: DaemonClient, service: dict[str, Any], port: dict[str, Any]) -> Iterator[str]:
    """Yield the address of a host-mode port on each node with a task, as in "127.0.0.1:3000 on node2"."""
    node_ids = _list_task_nodes(client, service)
    number = port["PublishedPort"]
    if not node_ids or len(node_ids) > _MAX_LISTED_NODES:
        yield f"port {number}/{port['Protocol']} on each node that runs a task"
        return

    suffix = "" if port["Protocol"] == "tcp" else f"/{port['Protocol']}"
    for node in (client.get(object_path("nodes", id)) for id in node_ids):
        address = port.get("HostIP", "")
        if address in ("", "0.0.0.0", "::"):
            address = node["Status"].get("Addr") or node["Description"]["Hostname"]
        yield escape_control_chars(
            f"{join_host_port(address, str(number))}{suffix} on {node['Description']['Hostname']}"
        )


def host_network_addresses(client: DaemonClient, service: dict[str, Any]) -> Iterator[str]:
    """Yield the nodes whose network a service uses, as in "host network on node2". Its ports are not known."""
    node_ids = _list_task_nodes(client, service)
    if len(node_ids) > _MAX_LISTED_NODES:
        yield "host network on each node that runs a task"
        return

    for node in (client.get(object_path("nodes", id)) for id in node_ids):
        yield escape_control_chars(f"host network on {node['Description']['Hostname']}")


def _list_task_nodes(client: DaemonClient, service: dict[str, Any]) -> list[str]:
    tasks = client.get("/tasks", filters={"service": [service["ID"]], "desired-state": ["running"]})
    return sorted({task["NodeID"] for task in tasks if task.get("NodeID")})
