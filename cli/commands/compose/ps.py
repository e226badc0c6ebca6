"""Implements `shoal compose ps`."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

import click

from cli.commands.container.ls import (
    MINOR_CONTAINER_COLUMNS,
    container_list_columns,
    list_containers,
    raw_container_fields,
)
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import filter_option, list_format_option, no_trunc_option, quiet_option
from cli.names.arguments import names_argument
from cli.names.containers import task_container_id
from cli.names.services import Service, compose_service_name
from cli.session import CliSession
from cli.show.listing import Columns, print_list
from cli.stack.current import current_project_name, find_project_services
from cli.stack.replicas import select_replica_tasks
from common.compose.names import SERVICE_ID_LABEL, STACK_LABEL

_PS_COLUMNS = ["Name", "Image", "Command", "Service", "RunningFor", "Status", "Ports"]


@click.command(cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal compose ps", "shoal compose ps -q web"])
@click.option("-a", "--all", "everything", is_flag=True, help="Also show stopped containers")
@filter_option("status=running", "--filter")
@list_format_option
@no_trunc_option
@quiet_option
@click.option("--services", "only_services", is_flag=True, help="Only show service names")
@click.option("--status", multiple=True, help="Only show containers in this state, such as running or exited")
@names_argument("SERVICE", required=False)
@click.pass_obj
def ps(
    session: CliSession,
    everything: bool,
    filters: dict[str, list[str]],
    form: str,
    no_trunc: bool,
    quiet: bool,
    only_services: bool,
    status: tuple[str, ...],
    names: tuple[str, ...],
) -> None:
    if status:
        filters = {**filters, "status": [*filters.get("status", ()), *status]}
    containers = list_project_containers(session, names, filters, include_exited=everything or "status" in filters)
    if only_services:
        for name in dict.fromkeys(container["Service"] for container in containers):
            print(name)
        return
    trunc = not (no_trunc or quiet)
    visible = [*_PS_COLUMNS, *(["Node"] if len({container.get("Node") for container in containers}) > 1 else [])]
    columns = _container_columns(trunc, digests=bool(form))
    print_list(
        containers,
        columns,
        visible,
        form=form,
        quiet="ID" if quiet else "",
        trunc=trunc,
        minor=MINOR_CONTAINER_COLUMNS,
        raw=raw_container_fields,
    )
    if not (quiet or form or filters or names):
        _warn_about_pending_tasks(session)


def _warn_about_pending_tasks(session: CliSession) -> None:
    """Explain what the tasks without a node wait for, because they have no container to list."""
    filters = {"label": [f"{STACK_LABEL}={current_project_name(session)}"], "desired-state": ["ready", "running"]}
    statuses = (task["Status"] for task in session.client.get("/tasks", filters=filters))
    for reason in dict.fromkeys(status.get("Err") for status in statuses if status["State"] == "pending"):
        if reason:
            echo(f"WARNING: a task is pending: {escape_control_chars(reason)}", err=True)


def list_project_containers(
    session: CliSession,
    names: Sequence[str],
    filters: Mapping[str, list[str]] | None = None,
    *,
    include_exited: bool = False,
) -> list[dict[str, Any]]:
    """Return the containers of the named services on all nodes, without those that a newer task has replaced."""
    services = {service["ID"]: service for service in find_project_services(session, names, skip_undeployed=True)}
    stack_label = f"{STACK_LABEL}={current_project_name(session)}"
    query = dict(filters or {})
    query["label"] = [*query.get("label", ()), stack_label]
    listed = list_containers(session.client, True, filters=query, all=include_exited)
    if include_exited:
        tasks = select_replica_tasks(session.client.get("/tasks", filters={"label": [stack_label]}))
        current = set(map(task_container_id, tasks))
        listed = [container for container in listed if container["Id"] in current or container["State"] == "running"]

    containers = [
        _with_service_fields(container, services[id])
        for container in listed
        if (id := container["Labels"].get(SERVICE_ID_LABEL)) in services
    ]
    return sorted(containers, key=lambda container: (container["Service"], container["Names"]))


def _with_service_fields(container: dict[str, Any], service: Service) -> dict[str, Any]:
    """Add the service's name and its ingress ports, which a container lists only on a development node."""
    ingress = [
        {
            "IP": "0.0.0.0",
            "PublicPort": port["PublishedPort"],
            "PrivatePort": port["TargetPort"],
            "Type": port["Protocol"],
        }
        for port in (service.get("Endpoint") or {}).get("Ports") or ()
        if port.get("PublishMode") == "ingress" and port.get("PublishedPort")
    ]
    own = container.get("Ports") or []
    missing = [port for port in ingress if port not in own]
    return {**container, "Service": compose_service_name(service), "Ports": [*own, *missing]}


def _container_columns(trunc: bool, *, digests: bool) -> Columns:
    columns = container_list_columns(trunc, digests=digests)
    return {
        **columns,
        "Name": ("NAME", columns["Names"][1]),
        "Service": ("SERVICE", lambda container: container["Service"]),
        "Health": ("HEALTH", _format_health),
    }


def _format_health(container: dict[str, Any]) -> str:
    match = re.search(r"(healthy|unhealthy|starting)\)$", container["Status"])
    return match[1] if match else ""
