"""Implements `shoal attach`."""

from __future__ import annotations

import click

from cli.api.client import DaemonClient
from cli.api.errors import CliError, SilentExit
from cli.api.urls import object_path
from cli.flags.command import ShoalCommand
from cli.flags.field import option_group
from cli.names.arguments import name_argument
from cli.names.containers import apply_to_container
from cli.run.session import ContainerAttachment
from cli.session import CliSession
from cli.terminal.attached import DEFAULT_DETACH_KEYS, AttachOptions
from cli.terminal.tty import check_stdin_is_tty

attach_options = option_group(
    click.option("--detach-keys", default="", help=f"Key sequence for detaching (default {DEFAULT_DETACH_KEYS})"),
    click.option("--no-stdin", is_flag=True, help="Do not attach STDIN"),
    click.option("--sig-proxy", is_flag=True, default=True, help="Forward signals to the container (default true)"),
)


@click.command(cls=ShoalCommand, usage="CONTAINER|SERVICE", examples=["shoal attach web"])
@attach_options
@name_argument("CONTAINER|SERVICE")
@click.pass_obj
def attach(session: CliSession, detach_keys: str, no_stdin: bool, sig_proxy: bool, name: str) -> None:
    raise SilentExit(attach_to_container(session.client, name, detach_keys, no_stdin=no_stdin, sig_proxy=sig_proxy))


def attach_to_container(client: DaemonClient, name: str, detach_keys: str, *, no_stdin: bool, sig_proxy: bool) -> int:
    """Attach to a running container, and return the exit code for the command."""
    container = apply_to_container(client, name, lambda n: client.get(object_path("containers", n, "json")))
    _check_attachable(container["State"])
    config = container["Config"]
    streams = AttachOptions(not no_stdin and bool(config.get("OpenStdin")), bool(config.get("Tty")), detach_keys)
    check_stdin_is_tty(streams.stdin, streams.tty)
    return ContainerAttachment(client, container["Id"], streams).attach_to_running(proxy=sig_proxy)


def _check_attachable(state: dict[str, object]) -> None:
    for field, problem in (
        ("Paused", "a paused container, unpause it first"),
        ("Restarting", "a restarting container"),
    ):
        if state.get(field):
            raise CliError(f"you cannot attach to {problem}")
    if not state.get("Running"):
        raise CliError("you cannot attach to a stopped container, start it first")
