"""Tests the tables, the checks and the report of `bench/run everyday`."""

import re
import shlex
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from bench.everyday.areas import all_areas
from bench.everyday.checks import ANY, Bytes, Check, Contains, Count, Lines, Output
from bench.everyday.inputs import SCRIPT_SIZE, scripts
from bench.everyday.report import FLOOR, Measurement, format_table
from bench.everyday.table import Area, Column, Cycle, Once, Sizes, Step, compare
from bench.everyday.untimed import UNTIMED_COMMANDS
from cli.catalog import ROOT, CommandEntry


def implementations(table: dict[str, CommandEntry]) -> Iterator[str]:
    for entry in table.values():
        if isinstance(entry.target, str):
            yield entry.target
        else:
            yield from implementations(entry.target)


def implementation_of(arguments: list[str]) -> str:
    while arguments[0].startswith("-"):  # a global option and its value
        arguments = arguments[2:]
    target: str | dict[str, CommandEntry] = ROOT
    words = iter(arguments)
    while not isinstance(target, str):
        target = target[next(words)].target
    return target


def test_every_command_is_either_timed_or_listed_as_untimed() -> None:
    rows = [row for area in all_areas(Sizes(1)) for row in area.rows() if Column.CLIENT in row.commands]
    commands = [part for row in rows for part in row.commands[Column.CLIENT].split(" && ")]
    timed = {implementation_of(shlex.split(command)[1:]) for command in commands}
    untimed = {implementation_of(command.split()) for command in UNTIMED_COMMANDS}

    assert set(implementations(ROOT)) - timed == untimed


@pytest.mark.parametrize("scale", [1, 0.001])
def test_row_names_are_unique_in_their_area(scale: float) -> None:
    names = Counter((area.name, row.name) for area in all_areas(Sizes(scale)) for row in area.rows())
    assert [name for name, count in names.items() if count > 1] == []


def test_selection_keeps_only_matching_groups_and_their_preparation() -> None:
    first, second, third, fourth, fifth = (compare(name, "ps", ANY) for name in "abcde")
    step = Step("true")
    area = Area("area", [step, first, Once(second), Cycle(third, fourth), Once(fifth)])

    assert [group.items for group in area.select(re.compile("/d")).groups()] == [(step,), (second,), (third, fourth)]
    assert area.select(re.compile("other")).rows() == []


@pytest.mark.parametrize(
    ("check", "right", "wrong"),
    [
        (Lines(2), b"a\nb\n", b"a\n"),
        (Count("^a", 2), b"a\na\n", b"a\nba\n"),
        (Contains("^b$"), b"a\nb\n", b"ab\n"),
        (Bytes(2), b"ab", b"a"),
        (Bytes(2, 1), b"abc", b"abcd"),
    ],
)
def test_checks_reject_wrong_output(check: Check, right: bytes, wrong: bytes) -> None:
    assert check.accepts(Output(right, b"", len(right)))
    assert not check.accepts(Output(wrong, b"", len(wrong)))


def test_scripts_depend_only_on_the_seed_and_have_the_stated_size(tmp_path: Path) -> None:
    def generate(name: str, seed: int) -> list[bytes]:
        scripts(5)(tmp_path / name, Random(seed))
        return [file.read_bytes() for file in sorted((tmp_path / name).glob("*/*"))]

    files = generate("first", 1)
    assert files == generate("same", 1) != generate("other", 2)
    assert sum(map(len, files)) == 5 * SCRIPT_SIZE


def test_table_starts_with_failures_and_the_worst_ratio() -> None:
    table = format_table(
        [
            Measurement("a", "hangs", seconds={"daemon": [2]}, exceeded_limit=5),
            Measurement("a", "fast", seconds={"docker": [1, 2, 9], "daemon": [1], "client": [3]}),
            Measurement("a", "slow", "grep", {FLOOR: [1], "client": [4]}),
            Measurement("a", "broken", seconds={"docker": [1], "daemon": [0.1]}, failures={"daemon": "wrong"}),
        ]
    )

    assert [" ".join(line.split()) for line in table.splitlines()[1:]] == [
        "a broken 1000 ms FAILED: daemon",
        "a slow 1000 ms 4.00 grep",
        "a fast 2000 ms 0.50 1.50",
        "a hangs > 5 s 2000 ms",
    ]
