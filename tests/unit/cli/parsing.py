"""Parses arguments as the CLI does, without running the command."""

import click


def parse_args(command: click.Command, *args: str) -> click.Context:
    """Parse the arguments of `command`. Raises UsageError with the message that the user would see."""
    try:
        return command.make_context("x", [*args])
    except click.UsageError as error:
        raise click.UsageError(error.format_message()) from None
