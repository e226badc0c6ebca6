"""Defines the tables that describe an area: its inputs, its untimed steps and its rows.

Each column has a seat: a daemon and a working directory of its own, so all columns use the same names. A timed command runs without
a shell. In it, `$NAME` is a variable of the seat, `@FILE` stands for the words in a file that a step wrote, and `&&` separates
commands whose times are added. seats.py lists the variables.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum

from bench.everyday.checks import Check, Contains
from bench.everyday.inputs import Input

TIME_LIMIT = 120.0  # seconds


class Column(StrEnum):
    DOCKER = "docker"  # Docker's client on Docker
    DAEMON = "daemon"  # Docker's client on Shoal
    CLIENT = "client"  # Shoal's client on Shoal


SHOAL_COLUMNS = (Column.DAEMON, Column.CLIENT)
DOCKER_CLIENT_COLUMNS = (Column.DOCKER, Column.DAEMON)


@dataclass(frozen=True)
class Sizes:
    """Scales the large inputs."""

    scale: float

    def __call__(self, full_size: int) -> int:
        return max(2, round(full_size * self.scale))


@dataclass(frozen=True)
class Floor:
    """A command that serves as the baseline of a row without a peer in Docker."""

    name: str
    command: str
    check: Check


@dataclass(frozen=True)
class Row:
    """One timed operation. Its output must pass `check`, and the shell script `verify` must then succeed."""

    name: str
    commands: Mapping[Column, str]
    check: Check
    floor: Floor | None = None
    verify: str = ""
    stdin: str = ""
    docker_limit: float = TIME_LIMIT
    is_endless: bool = False  # timed until its output passes the check, and then stopped


@dataclass(frozen=True)
class Step:
    """An untimed shell script that runs in the seats of `columns`."""

    script: str
    columns: Sequence[Column] = tuple(Column)


class Group:
    """Rows and steps that run in order."""

    def __init__(self, *items: Row | Step) -> None:
        self.items = items
        self.rows = [item for item in items if isinstance(item, Row)]


class Cycle(Group):
    """A group that restores the state in which it started, so it can be repeated or skipped."""


class Once(Group):
    """A group that changes the state for the rest of the area, so it runs exactly once."""


@dataclass(frozen=True)
class Area:
    """A table that runs on new daemons. A row by itself is a cycle, and a step by itself runs once."""

    name: str
    items: Sequence[Row | Step | Group]
    inputs: Mapping[str, Input] = field(default_factory=dict)
    dockerd_flags: Sequence[str] = ()
    has_second_node: bool = False

    def groups(self) -> Iterator[Group]:
        for item in self.items:
            if isinstance(item, Row):
                yield Cycle(item)
            elif isinstance(item, Step):
                yield Once(item)
            else:
                yield item

    def rows(self) -> list[Row]:
        return [row for group in self.groups() for row in group.rows]

    def select(self, pattern: re.Pattern[str]) -> Area:
        """Return the area with only the groups that have a matching row, and those that prepare their state."""
        selected: list[Group] = []
        preparation: list[Group] = []
        for group in self.groups():
            if any(pattern.search(f"{self.name}/{row.name}") for row in group.rows):
                selected += [*preparation, group]
                preparation = []
            elif isinstance(group, Once):
                preparation.append(group)
        return replace(self, items=selected)


PYTHON_IMPORTS = Floor("imports", "$PYTHON -c 'import click, json, http.client; print(\"OK\")'", Contains("OK"))
# The least that a client in Python can do.
BARE_REQUEST = Floor(
    "request",
    '$PYTHON -c \'import click, json, http.client, socket; s = socket.socket(socket.AF_UNIX); s.connect("$SOCKET");'
    ' s.send(b"GET /_ping HTTP/1.0\\r\\n\\r\\n"); print(s.recv(64))\'',
    Contains("200 OK"),
)


def compare(
    name: str,
    arguments: str,
    check: Check,
    *,
    shoal: str = "",
    verify: str = "",
    stdin: str = "",
    docker_limit: float = TIME_LIMIT,
) -> Row:
    """Return a row with all three columns. `shoal` replaces the arguments for Shoal's client."""
    commands = dict.fromkeys(DOCKER_CLIENT_COLUMNS, _with_program("docker", arguments))
    commands[Column.CLIENT] = _with_program("shoal", shoal or arguments)
    return Row(name, commands, check, verify=verify, stdin=stdin, docker_limit=docker_limit)


def shoal_only(
    name: str,
    arguments: str,
    check: Check,
    *,
    floor: Floor = BARE_REQUEST,
    verify: str = "",
    stdin: str = "",
    is_endless: bool = False,
) -> Row:
    """Return a row that compares Shoal's client with a floor."""
    commands = {Column.CLIENT: _with_program("shoal", arguments)}
    return Row(name, commands, check, floor, verify, stdin, is_endless=is_endless)


def both_clients(name: str, arguments: str, check: Check, *, floor: Floor, verify: str = "", stdin: str = "") -> Row:
    """Return a row that compares both clients on Shoal with a floor."""
    commands = {Column.DAEMON: _with_program("docker", arguments), Column.CLIENT: _with_program("shoal", arguments)}
    return Row(name, commands, check, floor, verify, stdin)


def shoal_step(script: str) -> Step:
    """Return a step for the seat of Shoal's client."""
    return Step(script, [Column.CLIENT])


def _with_program(program: str, arguments: str) -> str:
    return " && ".join(f"{program} {part}" for part in arguments.split(" && "))
