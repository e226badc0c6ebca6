"""Implements `shoal port`."""

from __future__ import annotations

from typing import Any

import click

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.urls import object_path
from cli.flags.command import ShoalCommand
from cli.names.arguments import name_argument
from cli.names.containers import run_on_container_or_services
from cli.session import CliSession
from common.compose.names import SERVICE_ID_LABEL
from common.text.addresses import join_host_port


@click.command(
    cls=ShoalCommand,
    usage="CONTAINER|SERVICE [PRIVATE_PORT[/PROTO]]",
    examples=["shoal port web", "shoal port web 80/tcp"],
)
@name_argument("CONTAINER|SERVICE")
@click.argument("private", required=False, metavar="[PRIVATE_PORT[/PROTO]]")
@click.pass_obj
def port(session: CliSession, name: str, private: str | None) -> None:
    ports = _port_bindings(session.client, name)
    if private is None:
        for key in sorted(ports):
            for binding in ports[key] or []:
                print(f"{key} -> {_format_binding(binding)}")
        return
    port_key = private if "/" in private else f"{private}/tcp"
    if not ports.get(port_key):
        raise CliError(f"Error: No public port '{port_key}' published for {name}")
    for binding in ports[port_key]:
        print(_format_binding(binding))


def _port_bindings(client: DaemonClient, name: str) -> dict[str, list[dict[str, str]]]:
    """Return the port bindings of a container or service. A service's ports are published on every node."""

    def container_bindings(name: str) -> dict[str, list[dict[str, str]]]:
        target = client.get(object_path("containers", name, "json"))
        if id := (target["Config"].get("Labels") or {}).get(SERVICE_ID_LABEL):
            return service_port_bindings(client.get(object_path("services", id)))
        return target["NetworkSettings"].get("Ports") or {}

    return run_on_container_or_services(
        client, name, container_bindings, lambda target: service_port_bindings(target.single_service)
    )


def service_port_bindings(service: dict[str, Any]) -> dict[str, list[dict[str, str]]]:
    bindings: dict[str, list[dict[str, str]]] = {}
    for port in (service.get("Endpoint") or {}).get("Ports") or []:
        binding = {"HostIp": port.get("HostIP") or "0.0.0.0", "HostPort": str(port.get("PublishedPort", 0))}
        bindings.setdefault(f"{port['TargetPort']}/{port['Protocol']}", []).append(binding)
    return bindings


def _format_binding(binding: dict[str, str]) -> str:
    return join_host_port(binding["HostIp"], binding["HostPort"])
