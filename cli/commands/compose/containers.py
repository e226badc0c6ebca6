"""Implements `shoal compose ps`, `exec`, `attach` and `cp`."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import click

from cli.api.errors import ApiError, CliError, ConnectError, SilentExit
from cli.commands.container.attach import attach_options, attach_to_container
from cli.commands.container.cp import copy_files, copy_options
from cli.commands.container.exec import ExecFlags, create_exec, exec_options, exec_request_body, start_exec
from cli.commands.container.ls import (
    MINOR_CONTAINER_COLUMNS,
    container_list_columns,
    list_containers,
    raw_container_fields,
)
from cli.copy.paths import parse_copy_path
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.field import option_group
from cli.flags.shared import filter_option, list_format_option, no_trunc_option, quiet_option
from cli.flags.typed import read_options
from cli.names.arguments import name_argument, names_argument
from cli.names.containers import task_container_id
from cli.names.services import Service, compose_service_name
from cli.session import CliSession
from cli.show.listing import Columns, print_list
from cli.show.prompt import is_interactive
from cli.stack.current import announce_remote_project, current_project_name, find_project_services
from cli.stack.replicas import find_one_off_tasks, find_replica_tasks, select_replica_tasks
from cli.terminal.tty import check_stdin_is_tty
from common.compose.names import SERVICE_ID_LABEL, STACK_LABEL

_PS_COLUMNS = ["Name", "Image", "Command", "Service", "RunningFor", "Status", "Ports"]
index_option = click.option("--index", type=int, default=0, help="Replica to use, counting from 1")
terminal_options = option_group(
    click.option("-i", "--interactive", is_flag=True, default=True, help="Forward standard input (default true)"),
    click.option("-t", "--tty", is_flag=True, default=None, help="Allocate a pseudo-TTY (default: on a terminal)"),
    click.option("-T", "--no-tty", "--no-TTY", "no_tty", is_flag=True, help="Do not allocate a pseudo-TTY"),
)


class TerminalFlags(NamedTuple):
    detach: bool
    interactive: bool
    no_tty: bool
    tty: bool | None  # None if -t was not given


def should_allocate_tty(flags: TerminalFlags) -> bool:
    """Decide from `terminal_options` and --detach. Raises CliError if -t is given and the input is not a terminal."""
    if flags.no_tty or flags.tty is None:
        return not (flags.no_tty or flags.detach) and os.isatty(0) and os.isatty(1)
    check_stdin_is_tty(flags.interactive and not flags.detach, flags.tty)
    return flags.tty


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


@click.command(
    cls=ShoalCommand,
    usage="SERVICE COMMAND [ARG...]",
    interspersed=False,
    examples=["shoal compose exec web sh", "shoal compose exec -T db psql < dump.sql"],
)
@exec_options
@index_option
@terminal_options
@name_argument("SERVICE", "service")
@click.argument("words", nargs=-1)
@click.pass_obj
def execute(session: CliSession, /, service: str, index: int, **_: object) -> None:
    """Exits with the command's exit code."""
    ctx = click.get_current_context()
    tty = should_allocate_tty(read_options(TerminalFlags, ctx.params))
    request = exec_request_body(ctx, read_options(ExecFlags, ctx.params)._replace(tty=tty))
    if is_interactive():  # a script may parse the command's stderr
        announce_remote_project(session)
    exec_id = create_exec(session.client, _find_exec_container(session, service, index), request)
    raise SilentExit(start_exec(session.client, exec_id, request))


def _find_exec_container(session: CliSession, name: str, index: int) -> str:
    """Return a replica's container or, if none runs, that of a one-off command. Raises CliError if there is neither."""
    try:
        return find_containers(session, name, index)[0]
    except (ApiError, ConnectError):
        raise
    except CliError:
        if index or not (tasks := find_one_off_tasks(session.client, current_project_name(session), name)):
            raise
        return task_container_id(tasks[0])


@click.command(cls=ShoalCommand, usage="SERVICE", examples=["shoal compose attach web"])
@attach_options
@index_option
@name_argument("SERVICE", "service")
@click.pass_obj
def attach(session: CliSession, detach_keys: str, no_stdin: bool, sig_proxy: bool, index: int, service: str) -> None:
    """To type into a debugger, set `stdin_open: true` and `tty: true` on the service."""
    container = find_containers(session, service, index)[0]
    code = attach_to_container(session.client, container, detach_keys, no_stdin=no_stdin, sig_proxy=sig_proxy)
    raise SilentExit(code)


@click.command(
    cls=ShoalCommand,
    usage="SERVICE:PATH PATH|-  or  PATH|- SERVICE:PATH",
    examples=["shoal compose cp web:/var/log/app.log ."],
)
@copy_options
@click.option("--all", is_flag=True, expose_value=False, help="Accepted for compatibility: copies go to all tasks")
@index_option
@click.pass_obj
def cp(session: CliSession, archive: bool, follow_link: bool, index: int, source: str, target: str) -> None:
    """Copies from the service's first task, or to all of its tasks. They do not have to be running."""
    src, dest = parse_copy_path(source), parse_copy_path(target)
    if bool(src.container) == bool(dest.container):
        raise click.UsageError("exactly one of the paths must be in a service, as SERVICE:PATH")
    if dest.container:
        announce_remote_project(session)
    containers = find_containers(session, src.container or dest.container, index, include_exited=True)
    if src.container:
        copy_files(session.client, src._replace(container=containers[0]), dest, owners=archive, follow=follow_link)
        return
    if src.is_stdio and len(containers) > 1:
        raise CliError(f"standard input can be copied to only one task of {dest.container}: select it with --index")
    for container in containers:
        copy_files(session.client, src, dest._replace(container=container), owners=archive, follow=follow_link)


def find_containers(session: CliSession, name: str, index: int, *, include_exited: bool = False) -> list[str]:
    """Return the IDs of a service's containers, or only that of replica `index`. Raises CliError if there are none."""
    (service,) = find_project_services(session, [name])
    return [*map(task_container_id, find_replica_tasks(session.client, service, index, include_exited=include_exited))]
