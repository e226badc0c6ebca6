"""Implements `shoal compose ls`, `images`, `port`, `stats` and `top`."""

from __future__ import annotations

import json
from typing import Any

import click

from cli.api.errors import CliError
from cli.api.urls import object_path
from cli.commands.compose.ps import list_project_containers
from cli.commands.container.port import service_port_bindings
from cli.commands.container.stats import StatsCollector, print_stats
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.shared import index_option, list_format_option, no_trunc_option, quiet_option
from cli.names.arguments import name_argument, names_argument
from cli.names.containers import running_tasks
from cli.names.services import service_stack_name
from cli.session import CliSession
from cli.show.table import print_table
from cli.stack.current import find_project_services
from common.compose.names import STACK_LABEL
from common.notation.references import split_image_reference
from common.text.addresses import join_host_port

_format_option = click.option(
    "--format", "form", type=click.Choice(("table", "json")), default="table", help="Output format"
)


@click.command(cls=ShoalCommand)
@click.option("-a", "--all", "everything", is_flag=True, help="Also show projects that have no running task")
@_format_option
@click.option("-q", "--quiet", is_flag=True, help="Only show project names")
@click.pass_obj
def ls(session: CliSession, everything: bool, form: str, quiet: bool) -> None:
    running: dict[str, int] = {}
    for service in session.client.get("/services", filters={"label": [STACK_LABEL]}, status=True):
        stack = service_stack_name(service)
        running[stack] = running.get(stack, 0) + service["ServiceStatus"]["RunningTasks"]

    rows = [
        {"Name": stack, "Status": f"running({count})" if count else "exited"}
        for stack, count in sorted(running.items())
        if count or everything
    ]
    if quiet:
        print("".join(f"{row['Name']}\n" for row in rows), end="")
    else:
        _print_rows(rows, {"Name": "NAME", "Status": "STATUS"}, form)


@click.command(cls=ShoalCommand, usage="[SERVICE...]")
@_format_option
@quiet_option
@names_argument("SERVICE", required=False)
@click.pass_obj
def images(session: CliSession, form: str, quiet: bool, names: tuple[str, ...]) -> None:
    containers = list_project_containers(session, names, include_exited=True)
    if quiet:
        ids = dict.fromkeys(container["ImageID"].removeprefix("sha256:") for container in containers)
        print("".join(f"{id}\n" for id in ids), end="")
        return

    rows = []
    for container in containers:
        repository, tag = split_image_reference(container["Image"].partition("@")[0])
        if container["Image"] == container["ImageID"]:  # its name was removed, or now refers to another image
            repository, tag = "<none>", "<none>"
        name = container["Names"][0].removeprefix("/")
        rows.append(
            {"ContainerName": name, "Repository": repository, "Tag": tag or "latest", "ID": container["ImageID"]}
        )
    _print_rows(rows, {"ContainerName": "CONTAINER", "Repository": "REPOSITORY", "Tag": "TAG", "ID": "IMAGE ID"}, form)


def _print_rows(rows: list[dict[str, str]], titles: dict[str, str], form: str) -> None:
    if form == "json":
        print(json.dumps(rows))
    else:
        print_table([[*titles.values()], *([row[key] for key in titles] for row in rows)])


@click.command(cls=ShoalCommand, usage="SERVICE PRIVATE_PORT", examples=["shoal compose port web 80"])
@index_option
@click.option("--protocol", type=click.Choice(("tcp", "udp")), default="tcp", help="Protocol of the port")
@name_argument("SERVICE")
@name_argument("PRIVATE_PORT", "private", type=int)
@click.pass_obj
def port(session: CliSession, index: int, protocol: str, name: str, private: int) -> None:
    (service,) = find_project_services(session, [name])
    task_ports: list[dict[str, Any]] = []  # a node chooses the number of a host port that the file leaves open
    for task in running_tasks(session.client, service):
        if index in (0, task.get("Slot")):
            task_ports += (task["Status"].get("PortStatus") or {}).get("Ports") or ()

    for source in ({"Endpoint": {"Ports": task_ports}}, service):
        for binding in service_port_bindings(source).get(f"{private}/{protocol}", ()):
            if binding["HostPort"] != "0":
                print(join_host_port(binding["HostIp"], binding["HostPort"]))
                return
    raise CliError(f"service {name} does not publish port {private}/{protocol}: `shoal compose ps` lists its ports")


@click.command(cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal compose stats --no-stream web"])
@click.option("-a", "--all", "everything", is_flag=True, help="Also show stopped containers")
@list_format_option
@click.option("--no-stream", is_flag=True, help="Show one sample and exit")
@no_trunc_option
@names_argument("SERVICE", required=False)
@click.pass_obj
def stats(
    session: CliSession, everything: bool, form: str, no_stream: bool, no_trunc: bool, names: tuple[str, ...]
) -> None:
    containers = list_project_containers(session, names, include_exited=everything)
    if not containers:
        echo("No running containers", err=True)
        return
    collector = StatsCollector(session.client, tuple(container["Id"] for container in containers), everything)
    print_stats(collector, form, no_stream=no_stream, trunc=not no_trunc)


@click.command(cls=ShoalCommand, usage="[SERVICE...]")
@names_argument("SERVICE", required=False)
@click.pass_obj
def top(session: CliSession, names: tuple[str, ...]) -> None:
    rows: list[list[str]] = []
    for container in list_project_containers(session, names):
        response = session.client.get(object_path("containers", container["Id"], "top"))
        rows = rows or [["SERVICE", *response["Titles"]]]
        rows += [[container["Service"], *process] for process in response["Processes"] or ()]
    if rows:
        print_table(rows)
