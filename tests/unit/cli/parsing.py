"""Parses arguments as the CLI does: with the fast parser, falling back to click."""

import click

from cli.click_parser import ClickCommand
from cli.flags import fast_parser
from cli.flags.grammar import CliCommand, CommandContext, UsageError


def parse_args(command: CliCommand, *args: str) -> CommandContext:
    """Parse the arguments of `command`. Raises UsageError."""
    try:
        return fast_parser.parse_command(command, [*args], None, "x")
    except fast_parser.FallbackToClick:
        return parse_with_click(command, *args)


def parse_with_click(command: CliCommand, *args: str) -> CommandContext:
    try:
        return CommandContext(command, ClickCommand("x", command).make_context("x", [*args]).params, None, "x")
    except click.UsageError as error:
        raise UsageError(error.format_message()) from None
