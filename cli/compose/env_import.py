"""Reads an env file in order to store it. This is stricter than a deploy, because a misread value would be stored and masked."""

from __future__ import annotations

import os
from collections import ChainMap
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from cli.api.errors import CliError
from cli.compose.diagnostics import reporting_compose_errors
from cli.compose.env_lines import LineSources, order_lines
from cli.escape import echo
from common.compose.variables import (
    DOTENV,
    LOCAL_ONLY_VARIABLES,
    MAX_VARIABLES,
    StoredVariables,
    check_variable,
    plain_key,
    project_variables,
    variable_key,
)
from common.composefile.budget import ComposeExpansionBudget
from common.composefile.dotenv import DotenvEntry, split_dotenv
from common.composefile.interpolate import escape_dollars, interpolate, referenced_variables
from common.composefile.reader import ProjectFileReader

_ReplaceLine = Callable[[DotenvEntry], DotenvEntry | None]


class UnsetReference(CliError):
    """Reports a reference to an unset variable without its name, which is often the rest of a password."""


class _ExpandedLine(NamedTuple):
    """Holds a line's value, the values that its `text` was expanded with, and the plain keys of those that it follows."""

    value: str
    text: str
    inputs: dict[str, str]
    keys: dict[str, str]

    def to_json(self) -> dict[str, Any]:
        constants = {name: value for name, value in self.inputs.items() if name not in self.keys}
        return {"Text": self.text, "References": self.keys, "Constants": constants}


class ImportedFile:
    """Collects the values that stand in for the env file `name`, and their references to each other and to the `shared` variables.

    Names are looked up in `outranking`, in earlier lines, in `fallback` and in `shared`, in that order. In the stack's .env, a later
    line takes the place of the shared variable that it replaces (env_lines.py).
    """

    def __init__(
        self, name: str, shared: Mapping[str, str], *, outranking: Mapping[str, str], fallback: Mapping[str, str]
    ) -> None:
        self.name = name
        self._shared = shared
        self._outranking = {**outranking}
        self._fallback = {**fallback}
        self._outer = {**shared, **fallback}
        self._lines: dict[str, _ExpandedLine] = {}
        self._budget = ComposeExpansionBudget()

    @property
    def values(self) -> dict[str, str]:
        return {name: line.value for name, line in self._lines.items() if name not in LOCAL_ONLY_VARIABLES}

    @property
    def unstorable_values(self) -> dict[str, str]:
        return {name: line.value for name, line in self._lines.items() if name in LOCAL_ONLY_VARIABLES}

    def expand(self, entries: Sequence[DotenvEntry], replace_unset: _ReplaceLine | None = None) -> None:
        """Expand the file's lines. Raises UnsetReference, ComposeError.

        For a line that refers to an unset variable, `replace_unset` returns a literal one, or None to skip it.
        """
        names = {entry.name for entry in entries}
        later_names = names - self._fallback.keys() if self.name in ("", DOTENV) else set()
        sources = order_lines(entries, later_names)

        lines: dict[int, _ExpandedLine] = {}
        for index in sources:
            own = {name: lines[source].value for name, source in sources[index].items() if source in lines}
            try:
                lines[index] = self._expand_line(entries[index], own)
            except UnsetReference:
                if replace_unset is None:
                    raise
                if literal := replace_unset(entries[index]):
                    lines[index] = self._expand_line(literal, own)

        last = {entries[index].name: index for index in sorted(lines)}
        for name, index in last.items():
            self._lines[name] = self._detach_replaced(lines[index], sources[index], last)

    def list_copied_names(self) -> list[str]:
        """Return the variables whose values were copied from outside the file and the stack."""
        copied = {name for line in self._lines.values() for name in line.inputs.keys() - line.keys.keys()}
        return sorted(copied - self._lines.keys())

    def build_update(self, stored: StoredVariables) -> dict[str, Any]:
        """Return the JSON form of a VariablesUpdate. Warn if the managers cannot keep the references."""
        update: dict[str, Any] = {"Set": self.values, "File": self.name}
        expressions = {name: self._lines[name].to_json() for name in self.values if self._lines[name].keys}
        if stored.references is not None:
            update["Expressions"] = expressions
        elif expressions:
            echo(
                f"WARNING: a manager runs an older release, so the references in {', '.join(expressions)} are expanded only once: "
                "import the file again after upgrading",
                err=True,
            )
        return update

    def _expand_line(self, entry: DotenvEntry, own: dict[str, str]) -> _ExpandedLine:
        """`own` has the values that other lines of the file supply."""
        scope = ChainMap(self._outranking, own, self._outer)
        inputs = {name: scope[name] for name in entry.referenced_names if name in scope}
        if entry.text is not None:
            value = interpolate(entry.text, inputs, entry.where, on_unset=_reject_unset_variable, budget=self._budget)
        elif inputs:
            value = inputs[entry.name]
        else:
            raise UnsetReference(f"{entry.where}: expected NAME=VALUE, with quotes around a value of several lines")

        text = f"${{{entry.name}}}" if entry.text is None else entry.text
        referenced = referenced_variables(text) & inputs.keys()
        keys = {name: key for name in referenced if (key := self._find_key(name, inputs[name], own))}
        return _ExpandedLine(value, text, inputs, keys)

    def _find_key(self, name: str, value: str, own: Mapping[str, str]) -> str:
        """Return the plain key of the stored variable that has supplied `value`, or ""."""
        is_shared = self._shared.get(name) == value
        if is_shared and name in self._outranking:
            return name
        if own.get(name) == value and name not in LOCAL_ONLY_VARIABLES:
            return self._own_key(name)
        return name if is_shared else ""

    def _detach_replaced(self, line: _ExpandedLine, sources: LineSources, last: LineSources) -> _ExpandedLine:
        """A line that used a value which the file replaces, as in A=${A}:x, keeps that value."""
        replaced = {self._own_key(name) for name in line.keys if sources.get(name) != last.get(name)}
        return line._replace(keys={name: key for name, key in line.keys.items() if key not in replaced})

    def _own_key(self, name: str) -> str:
        return plain_key(variable_key(self.name, name))


@reporting_compose_errors()
def read_entries_to_import(path: str, *, is_raw: bool, allows_empty: bool) -> list[DotenvEntry]:
    """Return the lines of the file of `shoal env import`. Raises CliError."""
    label = "standard input" if path == "-" else path
    text = ProjectFileReader().read_text(path)
    entries = as_literal_entries(_parse_raw_lines(text, label)) if is_raw else [*split_dotenv(text, label)]

    names = {entry.name for entry in entries}
    for name in sorted(names.intersection(LOCAL_ONLY_VARIABLES)):
        echo(f"Skipping {name}, which is needed to find the stack: set it wherever you deploy from", err=True)
    if "COMPOSE_PROJECT_NAME" in names:
        echo("A clone without it may deploy another stack: to prevent that, set `name:` in the compose file", err=True)
    is_empty_file = not names and os.path.isfile(path)  # an empty pipe usually means that its command has failed
    if names.issubset(LOCAL_ONLY_VARIABLES) and not (is_empty_file and allows_empty):
        raise CliError(f"{label} has no variables to store: expected lines of NAME=VALUE")
    if len(names.difference(LOCAL_ONLY_VARIABLES)) > MAX_VARIABLES:
        raise CliError(f"a stack can store at most {MAX_VARIABLES} variables: remove those that are unused")
    return entries


@reporting_compose_errors()
def expand_entries(entries: Sequence[DotenvEntry], name: str, stored: StoredVariables) -> ImportedFile:
    """Resolve references to the file's lines, the shell and the stack's .env. Raises CliError."""
    file = ImportedFile(name, project_variables(stored.values), outranking={}, fallback=os.environ)
    file.expand(entries)
    for variable, value in file.values.items():
        check_variable(variable, value)

    copied = file.list_copied_names()
    if copied:
        echo(f"Every checkout gets this shell's current values of {', '.join(copied)}", err=True)
    if "PWD" in copied:
        echo(
            "WARNING: ${PWD} names only this checkout: write paths in the project as ./PATH, and import again", err=True
        )
    return file


def as_literal_entries(values: Mapping[str, str]) -> list[DotenvEntry]:
    return [DotenvEntry(name, escape_dollars(value), name) for name, value in values.items()]


def _parse_raw_lines(text: str, label: str) -> dict[str, str]:
    """Parse a file with `format: raw`, in which quotes and $ are literal."""
    values = {}
    for number, line in enumerate(text.split("\n"), 1):
        name, equals, value = line.lstrip().removesuffix("\r").partition("=")
        if not line.strip() or name.startswith("#"):
            continue
        if not equals:
            raise CliError(f"{label}, line {number}: expected NAME=VALUE")
        values[name] = value
    return values


def _reject_unset_variable(name: str, location: str) -> None:
    raise UnsetReference(
        f"{location}: the value refers to a variable that is not set: for a literal $, use single quotes"
    )
