"""Tests that the examples in the help text are valid command lines."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from cli import catalog
from cli.catalog import CommandEntry, load_command
from tests.harness.example_checks import parse_command, shoal_commands


def examples(table: dict[str, CommandEntry]) -> Iterator[str]:
    for entry in table.values():
        if isinstance(entry.target, dict):
            yield from examples(entry.target)
        elif entry.section:
            yield from load_command(entry).examples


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
