"""Implements `shoal compose exec` and `attach`."""

from __future__ import annotations

import os
from typing import NamedTuple

import click

from cli.api.errors import ApiError, CliError, ConnectError, SilentExit
from cli.commands.container.attach import attach_options, attach_to_container
from cli.commands.container.exec import ExecFlags, create_exec, exec_options, exec_request_body, start_exec
from cli.flags.command import ShoalCommand
from cli.flags.field import option_group
from cli.flags.shared import index_option
from cli.flags.typed import read_options
from cli.names.arguments import name_argument
from cli.names.containers import task_container_id
from cli.session import CliSession
from cli.show.prompt import is_interactive
from cli.stack.current import announce_remote_project, current_project_name, find_project_services
from cli.stack.replicas import find_one_off_tasks, find_replica_tasks
from cli.terminal.tty import check_stdin_is_tty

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


def find_containers(session: CliSession, name: str, index: int, *, include_exited: bool = False) -> list[str]:
    """Return the IDs of a service's containers, or only that of replica `index`. Raises CliError if there are none."""
    (service,) = find_project_services(session, [name])
    return [*map(task_container_id, find_replica_tasks(session.client, service, index, include_exited=include_exited))]
