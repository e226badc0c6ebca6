"""Implements `shoal compose rm`, `kill`, `pause`, `unpause`, `scale` and `wait`."""

from __future__ import annotations

from typing import Any

import click

from cli.api.errors import SilentExit
from cli.api.urls import object_path
from cli.commands.compose.ps import list_project_containers
from cli.commands.service.scale import parse_scale, scale_services
from cli.compose.find import ProjectLoader
from cli.consent import yes_option
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.names.actions import stop_services_and_wait, wait_task_exit_codes
from cli.names.arguments import names_argument
from cli.names.services import Service, compose_service_name
from cli.service.health import fetch_stopped_service_ids
from cli.session import CliSession
from cli.show.prompt import confirm
from cli.stack.confirm.takeover import confirm_takeover
from cli.stack.current import (
    announce_remote_project,
    create_selector,
    current_project_name,
    find_project_services,
    find_services_to_stop,
)
from cli.stack.down.teardown import remove_services
from cli.stack.down.volume_scope import read_volume_scope
from cli.stack.options import project_options_from
from common.compose.names import SERVICE_ID_LABEL

_services_argument = names_argument("SERVICE", required=False)


@click.command(cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal compose rm -f", "shoal compose rm -fsv db"])
@click.option("-f", "--force", is_flag=True, help="Do not prompt for confirmation")
@click.option("-s", "--stop", is_flag=True, help="Also stop and remove running services")
@click.option("-v", "--volumes", is_flag=True, help="Also remove the services' anonymous volumes")
@yes_option
@_services_argument
@click.pass_obj
def rm(session: CliSession, force: bool, stop: bool, volumes: bool, yes: bool, names: tuple[str, ...]) -> None:
    """Named volumes are kept. `shoal up` deploys the services again."""
    announce_remote_project(session)
    stack = current_project_name(session)
    loader = ProjectLoader(project_options_from(session, {}))
    removable = None if stop else fetch_stopped_service_ids(session.client, stack)
    selector = create_selector(session, loader)
    if names:
        named = find_project_services(session, names, skip_undeployed=True)
        selector.check_named(named)
        services = [service for service in named if removable is None or service["ID"] in removable]
        selected = None
    else:
        services = selector.select_to_stop(removable)
        selected = selector.list_selected_keys()
    if not services:
        echo("No stopped services to remove", err=True)
        return

    confirm_takeover(session.client, stack, selector, services, "remove", yes=yes)
    confirm(force or yes, f"This removes {', '.join(map(compose_service_name, services))} from stack {stack}.")
    volume_scope = read_volume_scope(session.client, loader, names) if volumes else None
    remove_services(
        session.client, stack, services, anonymous_volumes=volumes, volume_scope=volume_scope, selected=selected
    )


@click.command(cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal compose kill -s HUP web"])
@click.option("-s", "--signal", help="Signal to send (default SIGKILL)")
@click.option("--remove-orphans", is_flag=True, help="Accepted for compatibility: orphans are always included")
@yes_option
@_services_argument
@click.pass_obj
def kill(session: CliSession, /, signal: str | None, yes: bool, names: tuple[str, ...], **_: object) -> None:
    """After SIGKILL, the services stay stopped until `start` or `up`."""
    announce_remote_project(session)
    if signal is not None and signal.upper().removeprefix("SIG") not in ("KILL", "9"):
        stack = current_project_name(session)
        targets = find_project_services(session, names, skip_undeployed=True)
        confirm_takeover(session.client, stack, create_selector(session), targets, "send a signal to", yes=yes)
        for container in _list_own_containers(session, names):
            session.client.post(object_path("containers", container["Id"], "kill"), signal=signal)
        return
    services = find_services_to_stop(session, names, "kill", yes=yes)
    stop_services_and_wait(session.client, services, 0, is_named=bool(names))


@click.command(cls=ShoalCommand, usage="[SERVICE...]")
@_services_argument
@click.pass_obj
def pause(session: CliSession, names: tuple[str, ...]) -> None:
    _apply_to_containers(session, names, "running", "pause")


@click.command(cls=ShoalCommand, usage="[SERVICE...]")
@_services_argument
@click.pass_obj
def unpause(session: CliSession, names: tuple[str, ...]) -> None:
    _apply_to_containers(session, names, "paused", "unpause")


def _list_own_containers(session: CliSession, names: tuple[str, ...]) -> list[dict[str, Any]]:
    """Omit the containers of the services that the files do not cover."""
    if names:
        return list_project_containers(session, names)
    ids = {service["ID"] for service in create_selector(session).select_to_stop()}
    return [each for each in list_project_containers(session, ()) if each["Labels"].get(SERVICE_ID_LABEL) in ids]


def _apply_to_containers(session: CliSession, names: tuple[str, ...], state: str, action: str) -> None:
    announce_remote_project(session)
    for container in _list_own_containers(session, names):
        if container["State"] == state:
            session.client.post(object_path("containers", container["Id"], action))


@click.command(cls=ShoalCommand, usage="SERVICE=REPLICAS [SERVICE=REPLICAS...]", examples=["shoal compose scale web=3"])
@click.option("--no-deps", is_flag=True, help="Accepted for compatibility: dependencies are never changed")
@names_argument("SERVICE=REPLICAS")
@click.pass_obj
def scale(session: CliSession, /, names: tuple[str, ...], **_: object) -> None:
    announce_remote_project(session)
    targets = {}
    for name, replicas in [*map(parse_scale, names)]:
        (service,) = find_project_services(session, [name])
        targets[service["Spec"]["Name"]] = replicas
    scale_services(session.client, targets, detach=False, awaits_removals=True)


@click.command(cls=ShoalCommand, usage="SERVICE [SERVICE...]", examples=["shoal compose wait tests"])
@click.option("--down-project", is_flag=True, help="Then run `shoal compose down`")
@yes_option
@names_argument("SERVICE")
@click.pass_obj
def wait(session: CliSession, down_project: bool, yes: bool, names: tuple[str, ...]) -> None:
    """Exits with the first exit code that is not 0."""
    services: list[Service] = find_project_services(session, names)
    codes = [*wait_task_exit_codes(session.client, services)]
    if down_project:
        from cli.commands.stack.down import down

        with down.make_context("down", ["--yes"] if yes else [], parent=click.get_current_context().parent) as ctx:
            down.invoke(ctx)
    raise SilentExit(next(filter(None, codes), 0))
