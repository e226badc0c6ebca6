"""Implements `shoal exec`."""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Any, NamedTuple

import click

from cli.api.client import DaemonClient
from cli.api.errors import EXIT_NOT_EXECUTABLE, EXIT_NOT_FOUND, ApiError, SilentExit
from cli.api.execs import wait_exec_exit_code
from cli.api.urls import object_path
from cli.flags.command import ShoalCommand
from cli.flags.field import build_request_body, option_group, request_field_flag, request_field_option
from cli.flags.typed import read_options
from cli.flags.usage import as_usage_error, warn_ignored
from cli.names.arguments import name_argument, project_name_option, qualify_name
from cli.names.containers import pick_task_container, run_on_container_or_services
from cli.names.services import ServiceOrStackMatch
from cli.session import CliSession
from cli.show.prompt import is_interactive
from cli.stack.confirm.announce import announce_remote_target
from cli.terminal.attached import AttachOptions, relay_until_exit_or_detach
from cli.terminal.tty import check_stdin_is_tty, console_size, has_unread_stdin
from common.notation.pairs import collect_environment

exec_options = option_group(
    click.option("-d", "--detach", is_flag=True, help="Run the command in the background"),
    click.option("--detach-keys", default="", help="Key sequence for detaching"),
    click.option("-e", "--env", multiple=True, metavar="NAME[=VALUE]", help="Set an environment variable"),
    click.option("--env-file", multiple=True, metavar="FILE", help="Read environment variables from a file"),
    request_field_flag("Privileged", "--privileged", help="Give extended privileges to the command"),
    request_field_option("User", "-u", "--user", metavar="NAME|UID[:GROUP|GID]", help="User and group"),
    request_field_option("WorkingDir", "-w", "--workdir", help="Working directory in the container"),
)


class ExecFlags(NamedTuple):
    detach: bool
    detach_keys: str
    env: Sequence[str]
    env_file: Sequence[str]
    interactive: bool | None  # None if -i was not given
    no_tty: bool
    tty: bool | None  # None if -t was not given
    words: Sequence[str]


@click.command(
    cls=ShoalCommand,
    usage="CONTAINER|SERVICE COMMAND [ARG...]",
    interspersed=False,
    examples=["shoal exec -it web sh", "shoal exec db psql < dump.sql", "shoal exec -u root -e DEBUG=1 web reload"],
)
@exec_options
@click.option("-i", "--interactive", is_flag=True, default=None, help="Keep standard input open")
@click.option("-t", "--tty", is_flag=True, default=None, help="Allocate a pseudo-TTY")
@click.option("-T", "--no-tty", is_flag=True, help="Do not allocate a pseudo-TTY, and forward standard input")
@project_name_option
@name_argument("CONTAINER|SERVICE", "container")
@click.argument("words", nargs=-1)
@click.pass_obj
def execute(session: CliSession, /, container: str, project: str, **_: object) -> None:
    """Exits with the command's exit code. A service gets standard input unless you pass -i=false, and your terminal unless you pass -T."""
    ctx = click.get_current_context()
    flags = read_options(ExecFlags, ctx.params)
    if flags.no_tty:
        flags = flags._replace(tty=False, interactive=flags.interactive is not False)
    client = session.client
    request = exec_request_body(ctx, flags)
    if not flags.detach:
        check_stdin_is_tty(bool(flags.interactive), bool(flags.tty))

    def create_in_service(match: ServiceOrStackMatch) -> str:
        if is_interactive():  # a script may parse the command's stderr
            announce_remote_target(session, "Target", container)
        if flags.interactive is None and not flags.detach:
            request["AttachStdin"] = not flags.tty or os.isatty(0)
        if flags.tty is None and request["AttachStdin"] and is_interactive():
            request.update(Tty=True, ConsoleSize=console_size())
        return create_exec(client, pick_task_container(client, match), request)

    exec_id = run_on_container_or_services(
        client, qualify_name(project, container), lambda name: create_exec(client, name, request), create_in_service
    )
    code = start_exec(client, exec_id, request)
    if flags.interactive is None and not request["AttachStdin"] and has_unread_stdin():
        warn_ignored({"input": True}, "with --detach" if flags.detach else "without -i")
    raise SilentExit(code)


def create_exec(client: DaemonClient, container: str, request: dict[str, Any]) -> str:
    return str(client.post(object_path("containers", container, "exec"), request)["Id"])


def exec_request_body(ctx: click.Context, flags: ExecFlags) -> dict[str, Any]:
    """Build the body of POST /containers/{id}/exec."""
    if not flags.words:
        raise click.UsageError(f"'{ctx.command_path}' requires at least 2 arguments: a container and a command")
    request = build_request_body(ctx)
    with as_usage_error():
        variables = collect_environment(flags.env_file, flags.env)
    if variables:
        request["Env"] = variables
    attached = not flags.detach
    request.update(
        Cmd=list(flags.words),
        Tty=bool(flags.tty),
        AttachStdin=attached and bool(flags.interactive),
        AttachStdout=attached,
        AttachStderr=attached,
    )
    if flags.detach_keys:
        request["DetachKeys"] = flags.detach_keys
    if attached and flags.tty:
        request["ConsoleSize"] = console_size()
    return request


def start_exec(client: DaemonClient, exec_id: str, request: dict[str, Any]) -> int:
    """Run the exec that was created with `request`. Return its exit code, or 0 if it continues in the background."""
    if not request["AttachStdout"]:
        client.post(object_path("exec", exec_id, "start"), {"Detach": True, "Tty": request["Tty"]})
        return 0
    streams = AttachOptions(request["AttachStdin"], request["Tty"], request.get("DetachKeys", ""))
    try:
        connection = client.hijack(object_path("exec", exec_id, "start"), {"Detach": False, "Tty": streams.tty})
    except ApiError as error:
        raise ApiError(error.status, error.reason, _start_failure_exit_code(error.reason.lower())) from None
    with connection:
        resize = object_path("exec", exec_id, "resize")
        detached = relay_until_exit_or_detach(connection, streams, lambda h, w: client.post(resize, h=h, w=w))
    return 0 if detached else wait_exec_exit_code(client, exec_id)


def _start_failure_exit_code(reason: str) -> int:
    if "not found" in reason or "no such file" in reason:
        return EXIT_NOT_FOUND
    return EXIT_NOT_EXECUTABLE if "permission denied" in reason or "is a directory" in reason else 1
