"""Splits the text of an env file into the entries to import."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from common.compose.variables import LOCAL_ONLY_VARIABLES, MAX_VARIABLES
from common.composefile.dotenv import DotenvEntry, split_dotenv
from common.composefile.env_import.imported_file import ReportNote
from common.composefile.interpolate import escape_dollars
from common.errors import InvalidArgument


def parse_entries(
    text: str, label: str, report: ReportNote, *, is_raw: bool, allows_empty: bool, quotes_names: bool = True
) -> list[DotenvEntry]:
    """Return the file's variables before expansion. `label` names the file in messages. Raises InvalidArgument."""
    entries = [*_split_raw_lines(text, label)] if is_raw else [*split_dotenv(text, label, quotes_names=quotes_names)]

    names = {entry.name for entry in entries}
    for name in sorted(names.intersection(LOCAL_ONLY_VARIABLES)):
        report(f"Skipping {name}, which is needed to find the stack: set it wherever you deploy from")
    if "COMPOSE_PROJECT_NAME" in names:
        report("A clone without it may deploy another stack: to prevent that, set `name:` in the compose file")
    if names.issubset(LOCAL_ONLY_VARIABLES) and (names or not allows_empty):
        raise InvalidArgument(f"{label} has no variables to store: expected lines of NAME=VALUE")
    if len(names.difference(LOCAL_ONLY_VARIABLES)) > MAX_VARIABLES:
        raise InvalidArgument(f"a stack can store at most {MAX_VARIABLES} variables: remove those that are unused")
    return entries


def as_literal_entries(values: Mapping[str, str]) -> list[DotenvEntry]:
    return [DotenvEntry(name, escape_dollars(value), name) for name, value in values.items()]


def _split_raw_lines(text: str, label: str) -> Iterator[DotenvEntry]:
    """Parse a file with `format: raw`, in which quotes and $ are literal."""
    for number, line in enumerate(text.split("\n"), 1):
        name, equals, value = line.lstrip().removesuffix("\r").partition("=")
        if not line.strip() or name.startswith("#"):
            continue
        if not equals:
            raise InvalidArgument(f"{label}, line {number}: expected NAME=VALUE")
        yield DotenvEntry(name, escape_dollars(value), f"{label}, line {number}")
