"""Tests that the examples in the help text are valid command lines."""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from cli import catalog
from cli.catalog import CommandEntry, load_command
from cli.main import shoal


def examples(table: dict[str, CommandEntry]) -> Iterator[str]:
    for entry in table.values():
        if isinstance(entry.target, dict):
            yield from examples(entry.target)
        elif entry.section:
            yield from load_command(entry).examples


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


@pytest.mark.parametrize("example", sorted({*examples(catalog.ROOT)}))
def test_help_example_parses(example: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOKEN", "x")
    monkeypatch.chdir(tmp_path)
    for name in ("ca.pem", "ca-key.pem"):
        Path(name).touch()
    commands = [*shoal_commands(example)]
    assert commands or not example.startswith("shoal")
    for args in commands:
        parse_command(args)
