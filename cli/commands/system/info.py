"""Implements `shoal info`."""

from __future__ import annotations

from typing import Any

import click

from cli.api.node_info import is_development_node
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import format_option
from cli.session import CliSession
from cli.show.objects import print_object
from common.text.sizes import format_binary_size
from common.version import VERSION


@click.command(cls=ShoalCommand, examples=["shoal info", "shoal info -f '{{.Swarm.LocalNodeState}}'"])
@format_option
@click.pass_obj
def info(session: CliSession, form: str) -> None:
    system = session.client.get("/info")
    if form:
        print_object(system, form)
        return
    print(f"Client:\n Version: {VERSION}\n Host: {session.endpoint.url}\n\nServer:")
    for name, value in system_info_fields(system):
        print(escape_control_chars(f" {name}: {value}".rstrip()))
    for warning in system.get("Warnings") or []:
        echo(f"WARNING: {warning}", err=True)


def system_info_fields(system: dict[str, Any]) -> list[tuple[str, Any]]:
    """Return (label, value) pairs for a GET /info response. A leading space nests a label under the one above."""
    return [
        ("Containers", system.get("Containers", 0)),
        (" Running", system.get("ContainersRunning", 0)),
        (" Paused", system.get("ContainersPaused", 0)),
        (" Stopped", system.get("ContainersStopped", 0)),
        ("Images", system.get("Images", 0)),
        ("Server Version", system.get("ServerVersion", "")),
        ("Storage Driver", system.get("Driver", "")),
        ("Logging Driver", system.get("LoggingDriver", "")),
        ("Cgroup Driver", system.get("CgroupDriver", "")),
        ("Cgroup Version", system.get("CgroupVersion", "")),
        *[(f"{kind} Plugins", " ".join(names)) for kind, names in (system.get("Plugins") or {}).items() if names],
        *_swarm_fields(system.get("Swarm") or {}),
        ("Runtimes", " ".join(system.get("Runtimes") or {})),
        ("Default Runtime", system.get("DefaultRuntime", "")),
        ("Security Options", " ".join(system.get("SecurityOptions") or [])),
        ("Kernel Version", system.get("KernelVersion", "")),
        ("Operating System", system.get("OperatingSystem", "")),
        ("OSType", system.get("OSType", "")),
        ("Architecture", system.get("Architecture", "")),
        ("CPUs", system.get("NCPU", 0)),
        ("Total Memory", format_binary_size(system.get("MemTotal", 0))),
        ("Name", system.get("Name", "")),
        *([("Development Node", "true")] if is_development_node(system) else []),
        ("ID", system.get("ID", "")),
        ("Root Dir", system.get("DockerRootDir", "")),
        *[("Label", label) for label in system.get("Labels") or []],
    ]


def _swarm_fields(swarm: dict[str, Any]) -> list[tuple[str, Any]]:
    lines: list[tuple[str, Any]] = [("Swarm", swarm.get("LocalNodeState", "inactive"))]
    if swarm.get("Error"):
        lines.append((" Error", swarm["Error"]))
    if swarm.get("NodeID"):
        lines += [(" NodeID", swarm["NodeID"]), (" Is Manager", str(swarm.get("ControlAvailable", False)).lower())]
    if swarm.get("Cluster"):
        lines += [(" ClusterID", swarm["Cluster"].get("ID", "")), (" Managers", swarm.get("Managers", 0))]
        lines += [(" Nodes", swarm.get("Nodes", 0))]
    return lines
