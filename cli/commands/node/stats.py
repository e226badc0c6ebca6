"""Implements `shoal node stats`."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Any, NamedTuple

import click

from cli.api.usage import NODES, fetch_cluster_usage
from cli.commands.node.ls import node_hostname
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option
from cli.session import CliSession
from cli.show.listing import Columns, print_list
from common.text.sizes import format_binary_size

DEFAULT_COLUMNS = ["Hostname", "Status", "CPUPerc", "MemUsage", "MemPerc", "DiskUsage", "DiskPerc"]


class ResourceUsage(NamedTuple):
    """Holds the usage and capacity of one resource. The capacity is 0 if the node did not report."""

    used: float = 0.0
    capacity: float = 0.0


class NodeUsage(NamedTuple):
    """Holds one node's usage: `cpu` in processors, `memory` and `disk` in bytes."""

    node: dict[str, Any]
    cpu: ResourceUsage
    memory: ResourceUsage
    disk: ResourceUsage


@click.command(
    cls=ShoalCommand, examples=["shoal node stats", "shoal node stats --format '{{.Hostname}} {{.DiskPerc}}'"]
)
@list_format_option
@click.pass_obj
def stats(session: CliSession, form: str) -> None:
    """Usage covers the whole machine, not just containers.

    CPU % is relative to all of the node's CPUs. Disk usage is for the filesystem of the daemon's root directory, which holds images,
    volumes and containers.
    """
    nodes = sorted(session.client.get("/nodes"), key=node_hostname)
    ready = {node["ID"] for node in nodes if node["Status"]["State"] == "ready"}
    rows = node_usage_rows(nodes, fetch_cluster_usage(session.client, NODES, ready))
    print_list(rows, _COLUMNS, DEFAULT_COLUMNS, form=form, minor=("DiskUsage", "MemUsage"), raw=_raw_usage)
    if unresponsive := [node_hostname(row.node) for row in rows if not row.cpu.capacity]:
        print(f"no response from nodes: {', '.join(unresponsive)}", file=sys.stderr)


def node_usage_rows(nodes: list[dict[str, Any]], usage: dict[str, dict[str, Sequence[float]]]) -> list[NodeUsage]:
    return [_node_usage(node, usage["nodes"].get(node["ID"]), usage["disks"].get(node["ID"])) for node in nodes]


def _node_usage(node: dict[str, Any], used: Sequence[float] | None, disk: Sequence[float] | None) -> NodeUsage:
    total = node["Description"].get("Resources") or {}
    cpu, memory = (
        (ResourceUsage(used[0], total.get("NanoCPUs", 0) / 1e9), ResourceUsage(used[1], total.get("MemoryBytes", 0)))
        if used
        else (ResourceUsage(), ResourceUsage())
    )
    return NodeUsage(node, cpu, memory, ResourceUsage(disk[0], sum(disk)) if disk else ResourceUsage())


def _format_percent(usage: ResourceUsage) -> str:
    return f"{100 * usage.used / usage.capacity:.0f}%" if usage.capacity else "--"


def _format_sizes(usage: ResourceUsage) -> str:
    return (
        f"{format_binary_size(int(usage.used))} / {format_binary_size(int(usage.capacity))}" if usage.capacity else "--"
    )


_COLUMNS: Columns = {
    "ID": ("ID", lambda row: row.node["ID"]),
    "Hostname": ("HOSTNAME", lambda row: node_hostname(row.node)),
    "Status": ("STATUS", lambda row: row.node["Status"]["State"].capitalize()),
    "CPUPerc": ("CPU %", lambda row: _format_percent(row.cpu)),
    "MemUsage": ("MEM USAGE / TOTAL", lambda row: _format_sizes(row.memory)),
    "MemPerc": ("MEM %", lambda row: _format_percent(row.memory)),
    "DiskUsage": ("DISK USAGE / TOTAL", lambda row: _format_sizes(row.disk)),
    "DiskPerc": ("DISK %", lambda row: _format_percent(row.disk)),
}


def _raw_usage(row: NodeUsage) -> dict[str, float | None]:
    raw: dict[str, float | None] = {}
    for name, usage in (("CPU", row.cpu), ("Mem", row.memory), ("Disk", row.disk)):
        raw[f"{name}Usage"] = usage.used if usage.capacity else None
        raw[f"{name}Total"] = usage.capacity or None
    return raw
