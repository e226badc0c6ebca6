"""Expands an env file in order to store it. This is stricter than a deploy, because a misread value would be stored and masked."""

from __future__ import annotations

from collections import ChainMap
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from common.compose.variables import (
    DOTENV,
    LOCAL_ONLY_VARIABLES,
    StoredVariables,
    check_variable,
    plain_key,
    project_variables,
    variable_key,
)
from common.composefile.budget import ComposeExpansionBudget
from common.composefile.dotenv import DotenvEntry
from common.composefile.env_import.line_order import LineSources, order_lines
from common.composefile.interpolate import interpolate, referenced_variables
from common.errors import InvalidArgument

ReportNote = Callable[[str], None]  # shows a note or a warning to the user
_ReplaceLine = Callable[[DotenvEntry], DotenvEntry | None]


class UnsetReference(InvalidArgument):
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
    line takes the place of the shared variable that it replaces (line_order.py).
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

    def warn_about_split_values(self, report: ReportNote) -> None:
        """Report the names that have one value in a service's env file and another in the stack's .env."""
        differing = [name for name, value in self.values.items() if self._shared.get(name, value) != value]
        if differing and self.name not in ("", DOTENV):
            report(
                f"WARNING: compose files still get other values for {', '.join(differing)}. Before you deploy, compare them with "
                f"`shoal env ls --show-values`, and correct the outdated one with `shoal env set {self.name}:NAME` or `.env:NAME`."
            )

    def build_update(self) -> dict[str, Any]:
        """Return the JSON form of a VariablesUpdate."""
        expressions = {name: self._lines[name].to_json() for name in self.values if self._lines[name].keys}
        return {"Set": self.values, "File": self.name, "Expressions": expressions}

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


def expand_entries(
    entries: Sequence[DotenvEntry], name: str, stored: StoredVariables, *, shell: Mapping[str, str]
) -> ImportedFile:
    """Resolve references to the file's lines, to `shell` and to the stack's .env. Raises InvalidArgument."""
    file = ImportedFile(name, project_variables(stored.values), outranking={}, fallback=shell)
    file.expand(entries)
    for variable, value in file.values.items():
        check_variable(variable, value)
    return file


def _reject_unset_variable(name: str, location: str) -> None:
    raise UnsetReference(
        f"{location}: the value refers to a variable that is not set: for a literal $, use single quotes"
    )
