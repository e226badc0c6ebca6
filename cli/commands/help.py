"""Implements `shoal help`."""

from __future__ import annotations

import click

from cli.flags.command import RootCommandGroup, ShoalCommand


@click.command(cls=ShoalCommand, usage="[COMMAND...]", examples=["shoal help --all", "shoal help volume backup"])
@click.option("-a", "--all", "show_all", is_flag=True, help="List all commands and the global options")
@click.argument("names", nargs=-1)
def show_help(show_all: bool, names: tuple[str, ...]) -> None:
    ctx = click.get_current_context().find_root()
    for name in names:
        ctx = _subcommand_context(ctx, name)

    if show_all and isinstance(ctx.command, RootCommandGroup):
        print(ctx.command.get_full_help(ctx))
    else:
        print(ctx.get_help())


def _subcommand_context(parent: click.Context, name: str) -> click.Context:
    if not isinstance(parent.command, click.Group):
        raise click.UsageError(f"unknown command: {parent.command_path} {name}", parent)
    _, command, _ = parent.command.resolve_command(parent, [name])
    assert command is not None
    return click.Context(command, parent, info_name=name)
