"""Checks example commands and compose projects without a daemon."""

import re
import shlex
from collections.abc import Iterator
from typing import Any

import click

from cli.main import shoal
from common.api.parse import convert_json_object
from common.compose.project import translate_project
from common.errors import InvalidArgument
from common.model import ServiceSpec
from common.validation.service import check_service_spec


def shoal_commands(example: str) -> Iterator[list[str]]:
    """Yield the arguments of each `shoal` command in a shell line. A command substitution counts as one word."""
    inner = re.findall(r"[$<]\(([^)]*)\)", example)
    outer = re.split(r"&&|;|\|\|?(?=[^']*(?:'[^']*'[^']*)*$)|[<>]", re.sub(r"[$<]\([^)]*\)", "word", example))
    for part in (*inner, *outer):
        if part.strip().startswith("shoal "):
            yield shlex.split(part)[1:]


def parse_command(args: list[str]) -> None:
    """Parse a command line without running it. Raises click.UsageError."""
    command = shoal
    while isinstance(command, click.Group):
        ctx = command.make_context("shoal", args)
        name_index = len(args) - len(ctx.args) - 1
        _, command, args = command.resolve_command(ctx, args[name_index:])
    command.make_context("shoal", args)


def is_accepted_by_shoal(project: dict[str, Any]) -> bool:
    try:
        translated = translate_project("shop", project)
        for spec in translated.services.values():
            check_service_spec(convert_json_object(spec, ServiceSpec))
    except InvalidArgument:
        return False
    return not translated.errors
