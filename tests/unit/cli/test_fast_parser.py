"""Tests that the fast parser handles valid command lines exactly as click does."""

import subprocess
import sys
from collections.abc import Iterator

import pytest

from cli import catalog
from cli.catalog import CommandEntry
from cli.flags import fast_parser
from tests.unit.cli.parsing import parse_with_click

COMMAND_LINES = [
    "ps",
    "ps -a -n 3 --filter status=running -f name=web --no-trunc",
    "ps -aq --format={{.ID}}",
    "ps --json",
    "ps --format x --json",
    "run --rm -it -l a=b -lc=d -e A=1 --memory 64m img sh -c --rm -- -x",
    "run -d=false --detach-keys ctrl-x --pull always --name web img",
    "run --env=A=b=c --label x -ulocal img",
    "rm -f a b c",
    "rm -- -a",
    "inspect --type container -s web",
    "rename a b",
    "service create --replicas 2 --update-max-failure-ratio 0.5 --entrypoint 'a b' --mode global img x",
    "service update --force --env-add A=1 --env-rm B web",
    "network create -d overlay --attachable --subnet 10.0.0.0/24 --opt encrypted n",
    "stack deploy -c a.yml -c b.yml --detach=false --resolve-image never shop",
    "swarm init --advertise-addr 10.0.0.1 --autolock",
    "logs --tail 5 -f web",
]


def resolve_command(words: list[str]) -> tuple[CommandEntry, list[str]]:
    table, rest = catalog.ROOT, list(words)
    while isinstance((entry := table[rest.pop(0)]).target, dict):
        table = entry.target
    return entry, rest


@pytest.mark.parametrize("line", COMMAND_LINES)
def test_fast_parser_matches_click(line: str) -> None:
    import shlex

    entry, args = resolve_command(shlex.split(line))
    command = catalog.load_command(entry)
    assert fast_parser.parse_command(command, args, None, "x").params == parse_with_click(command, *args).params


def commands_without_required_args(table: dict[str, CommandEntry]) -> Iterator[CommandEntry]:
    for entry in table.values():
        if isinstance(entry.target, dict):
            yield from commands_without_required_args(entry.target)
        elif not any(parameter.required for parameter in catalog.load_command(entry).parameters):
            yield entry


def test_fast_parser_defaults_match_click() -> None:
    for entry in commands_without_required_args(catalog.ROOT):
        command = catalog.load_command(entry)
        assert fast_parser.parse_command(command, [], None, "x").params == parse_with_click(command).params, (
            entry.target
        )


@pytest.mark.parametrize(
    "line",
    ["ps --al", "ps -z", "info x", "ps -n", "ps -n many", "ps --all=maybe", "ps --help", "run", "rename a", "ps -f x"],
)
def test_invalid_arguments_and_help_fall_back_to_click(line: str) -> None:
    entry, args = resolve_command(line.split())
    with pytest.raises(fast_parser.FallbackToClick):
        fast_parser.parse_command(catalog.load_command(entry), args, None, "x")


@pytest.mark.parametrize(
    "line", ["version", "ps", "network ls", "run --rm -v /a:/b -p 80:80 busybox true", "exec web true"]
)
def test_common_commands_avoid_slow_imports(line: str) -> None:
    """Importing any one of these modules takes about as long as importing all of the CLI's own."""
    heavy = {"click", "asyncio", "ssl", "dataclasses", "msgspec", "yaml", "aiohttp"}
    code = (
        "import sys; sys.path = [p for p in sys.path if p]; import cli.main; "
        f"cli.main.run_command_line({['-H', 'unix:///nowhere', *line.split()]!r})\n"
        f"print(sorted({heavy!r} & set(sys.modules)))"
    )
    result = subprocess.run(
        [sys.executable, "-S", "-c", code], capture_output=True, text=True, check=True, env={"PYTHONPATH": "."}
    )
    assert result.stdout.splitlines()[-1] == "[]", result.stderr
