"""Implements `shoal start`."""

from __future__ import annotations

import click

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, SilentExit
from cli.api.urls import object_path
from cli.commands.container.lifecycle import apply_to_current_project, select_matched_to_start
from cli.flags.command import ShoalCommand
from cli.names.actions import start_services_and_wait
from cli.names.containers import run_on_container_or_services
from cli.names.services import ServiceOrStackMatch, resolve_service_or_stack
from cli.run.session import ContainerAttachment
from cli.run.session import start_container_by_id as start_container
from cli.session import CliSession
from cli.show.objects import for_each_name
from cli.stack.arguments import project_targets_argument
from cli.stack.confirm.announce import announce_remote_target
from cli.terminal.attached import AttachOptions
from cli.terminal.tty import check_stdin_is_tty


@click.command(
    cls=ShoalCommand,
    usage="[CONTAINER|SERVICE|STACK...]",
    examples=["shoal start web db", "shoal start shop_web", "shoal start -ai shell"],
)
@click.option("-a", "--attach", is_flag=True, help="Attach STDOUT and STDERR, and forward signals")
@click.option("--detach-keys", default="", help="Key sequence for detaching")
@click.option("-i", "--interactive", is_flag=True, help="Attach STDIN")
@project_targets_argument
@click.pass_obj
def start(session: CliSession, attach: bool, detach_keys: str, interactive: bool, names: tuple[str, ...]) -> None:
    """Without a name, starts the project in the current directory."""
    if not names:
        if attach or interactive:
            raise click.UsageError("--attach and --interactive require the name of a container")
        apply_to_current_project(
            session, lambda selector: start_services_and_wait(session.client, selector.select_to_start())
        )
    announce_remote_target(session, "Target", *names)
    if not (attach or interactive):
        for_each_name(names, lambda n: _start_by_name(session.client, n))
        return
    if len(names) > 1:
        raise click.UsageError("you cannot start and attach multiple containers at once")
    container = session.client.get(object_path("containers", names[0], "json"))
    config = container["Config"]
    streams = AttachOptions(interactive and bool(config.get("OpenStdin")), bool(config.get("Tty")), detach_keys)
    check_stdin_is_tty(streams.stdin, streams.tty)
    auto_remove = bool(container["HostConfig"].get("AutoRemove"))
    raise SilentExit(
        ContainerAttachment(session.client, container["Id"], streams).attach_and_start(auto_remove=auto_remove)
    )


def _start_by_name(client: DaemonClient, name: str) -> None:
    """Start a container, service or stack. Tasks cannot be restarted, so an exited task's name starts its service."""

    def start_services(match: ServiceOrStackMatch) -> None:
        start_services_and_wait(client, select_matched_to_start(client, match))

    try:
        run_on_container_or_services(client, name, lambda n: start_container(client, n), start_services)
    except ApiError as error:
        service, _, slot = name.partition(".")
        if error.status not in (404, 409) or not slot.isdigit():
            raise
        # The task's container cannot be reached, or belongs to a Swarm service.
        start_services(resolve_service_or_stack(client, service, ApiError(404, f"No such container: {name}")))
