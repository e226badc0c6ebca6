"""Implements `shoal stack strict`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.api.client import DaemonClient
from cli.api.urls import STACKS_PATH, stack_api_path
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.stack.arguments import choose_stack_or_current, stack_name_option
from cli.stack.confirm.announce import announce_remote_target
from common.text.suggest import did_you_mean

if TYPE_CHECKING:
    from common.responses.stacks import StackJson, StrictJson

_STATES = ("on", "off")


@click.command(
    cls=ShoalCommand, usage="[on|off] [STACK]", examples=["shoal stack strict off staging", "shoal stack strict shop"]
)
@stack_name_option
@names_argument("STACK", required=False)
@click.pass_obj
def strict(session: CliSession, project: str | None, names: tuple[str, ...]) -> None:
    """Every stack is strict. With off, its deploys and followed commits go ahead as with --yes, which suits staging.

    The setting can precede the first deploy, and outlasts `shoal down`. Without on or off, the command prints it.
    """
    state, name = _split_arguments(names)
    stack = choose_stack_or_current(name, project)
    if state:
        _change_setting(session, stack, is_strict=state == "on")
    else:
        setting: StrictJson = session.client.get(stack_api_path(stack, "strict"))
        print("on" if setting["Strict"] else "off")


def _split_arguments(arguments: tuple[str, ...]) -> tuple[str | None, str | None]:
    """Return the state and the stack. Raises UsageError."""
    match arguments:
        case ():
            return None, None
        case (state,) if state in _STATES:
            return state, None
        case (name,):
            return None, name
        case (state, name) if state in _STATES:
            return state, name
    raise click.UsageError("expected on or off, followed by at most one stack")


def _change_setting(session: CliSession, stack: str, *, is_strict: bool) -> None:
    announce_remote_target(session, "Stack", stack)
    session.client.post(stack_api_path(stack, "strict"), enabled=str(is_strict).lower())
    print(f"Stack {stack} is {'strict' if is_strict else 'not strict'}.", flush=True)
    _warn_if_misspelled(session.client, stack)


def _warn_if_misspelled(client: DaemonClient, stack: str) -> None:
    stacks: list[StackJson] = client.get(STACKS_PATH)
    deployed = [each["Name"] for each in stacks]
    if stack not in deployed and (suggestion := did_you_mean(stack, deployed)):
        echo(f"WARNING: stack {stack} is not deployed{suggestion}", err=True)
