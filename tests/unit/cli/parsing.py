"""Parses arguments as the CLI does: with the fast parser, falling back to click."""

import click

from cli.click_parser import ClickCommand
from cli.flags import fast_parser
from cli.flags.grammar import Command, Context, UsageError


def parse_args(command: Command, *args: str) -> Context:
    """Parse the arguments of `command`. Raises UsageError."""
    try:
        return fast_parser.parse_command(command, [*args], None, "x")
    except fast_parser.FallbackToClick:
        return parse_with_click(command, *args)


def parse_with_click(command: Command, *args: str) -> Context:
    try:
        return Context(command, ClickCommand("x", command).make_context("x", [*args]).params, None, "x")
    except click.UsageError as error:
        raise UsageError(error.format_message()) from None
