"""Parses dotenv files as Docker Compose does: `.env`, `env_file`, `label_file`, and the env files of included projects."""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from common.compose.ciphertext import has_ciphertext
from common.composefile.budget import ComposeExpansionBudget
from common.composefile.interpolate import (
    MissingVariableError,
    UnresolvedValue,
    UnsetCallback,
    escape_dollars,
    ignore_unset_variable,
    interpolate,
    referenced_variables,
    required_variables,
)
from common.errors import InvalidArgument
from common.fs.textfiles import read_text

_TOKEN = re.compile(
    r"""\s+ | \#[^\n]* |
    (?:export\s+)? (?P<name>[\w.\[\]-]+) [^\S\n]* (?: (?=\n|\Z) | [=:][^\S\n]* (?:
        '(?P<single>(?:[^'\\]|\\.)*+)' | "(?P<double>(?:[^"\\]|\\.)*+)" | (?P<plain>(?!['"])[^\n]*)
    )) |
    (?P<wrong>.)""",
    re.DOTALL | re.VERBOSE,
)
_ESCAPE = re.compile(r'\\(?:0([0-3][0-7]{2})|([abfnrtv"\\$]))')
_ESCAPED = {**dict(zip("abfnrtv", "\a\b\f\n\r\t\v", strict=True)), '"': '"', "\\": "\\", "$": "$$"}


class DotenvEntry(NamedTuple):
    """Holds one variable of a file. `text` is its value in the syntax of interpolate(), or None for a bare name."""

    name: str
    text: str | None
    where: str

    @property
    def referenced_names(self) -> set[str]:
        return {self.name} if self.text is None else referenced_variables(self.text)


def read_dotenv(
    path: str,
    env: Mapping[str, str],
    base: Mapping[str, str] | None = None,
    on_unset: UnsetCallback = ignore_unset_variable,
    budget: ComposeExpansionBudget | None = None,
) -> dict[str, str]:
    """Read a file of NAME=VALUE lines and return its variables merged over `base`. Raises InvalidArgument.

    Quotes preserve spaces and newlines, and single quotes also disable interpolation. References and bare names are looked up in
    `env` first.
    """
    try:
        text = read_text(path)
    except (OSError, ValueError) as error:
        raise InvalidArgument(f"cannot read {path}: {getattr(error, 'strerror', None) or error}") from None
    base = base or {}
    return {**base, **parse_dotenv(text, path, env, base, on_unset, budget)}


def parse_dotenv(
    text: str,
    path: str,
    env: Mapping[str, str],
    fallback: Mapping[str, str],
    on_unset: UnsetCallback = ignore_unset_variable,
    budget: ComposeExpansionBudget | None = None,
    *,
    allows_unresolved: bool = False,
) -> dict[str, str]:
    """Return the variables of `text`. Names are looked up in `env`, in earlier lines, then in `fallback`. Raises InvalidArgument.

    With `allows_unresolved`, a line that lacks a required variable yields an UnresolvedValue.
    """
    variables: dict[str, str] = {}
    scope = ChainMap({**env}, variables, {**fallback})
    budget = budget or ComposeExpansionBudget()
    for entry in split_dotenv(text, path):
        if entry.text is not None:
            try:
                variables[entry.name] = interpolate(entry.text, scope, entry.where, on_unset=on_unset, budget=budget)
            except MissingVariableError as error:
                is_setting = entry.name.startswith("COMPOSE_")  # these apply even if no file refers to them
                if is_setting or not allows_unresolved:
                    raise
                variables[entry.name] = UnresolvedValue.from_error(error)
        elif entry.name in scope:
            variables[entry.name] = scope[entry.name]
    return variables


def split_dotenv(text: str, path: str, *, quotes_names: bool = True) -> Iterator[DotenvEntry]:
    """Yield the variables of `text` without interpolating them. Raises InvalidArgument.

    Turn off `quotes_names` if errors are logged: a malformed name can include a value, as in `KEY c2VjcmV0==`.
    """
    line = 1
    for token in _TOKEN.finditer(text):
        if token["wrong"] and has_ciphertext(text):
            raise InvalidArgument(f"{path} is encrypted with sops: decrypt it with `sops decrypt`")
        if token["wrong"]:
            raise InvalidArgument(f"{path}, line {line}: {_explain_error(text.splitlines()[line - 1], quotes_names)}")
        if token["name"]:
            yield _read_entry(token, f"{path}, line {line}")
        line += token[0].count("\n")


def find_dotenv_references(text: str, overridden: Collection[str] = ()) -> set[str]:
    """Return the names that parse_dotenv() can look up, except for the lines of `overridden` variables."""
    names = set()
    for token in _TOKEN.finditer(text):
        if token["name"] and token["name"] not in overridden:
            names |= _read_entry(token, "").referenced_names
    return names


def find_required_inputs(text: str) -> dict[str, set[str]]:
    """Return, for each variable, the names from outside the file that its value needs because they have no default."""
    inputs: dict[str, set[str]] = {}
    for token in _TOKEN.finditer(text):
        if token["name"]:
            entry = _read_entry(token, "")
            names = {entry.name} if entry.text is None else required_variables(entry.text)
            inputs[entry.name] = {each for name in names for each in inputs.get(name, {name})}
    return inputs


def _explain_error(line: str, quotes_names: bool) -> str:
    """Explain what is wrong with a line, without showing the value, which may be a password."""
    name, equals, _ = line.removeprefix("export ").partition("=")
    if not equals or not name.strip():
        return "expected NAME=VALUE"
    if " " in name.strip():
        subject = f"variable name {name.strip()!r}" if quotes_names else "the variable's name"
        return f"{subject} contains a space: expected NAME=VALUE"
    if invalid := re.search(r"[^\w.\[\]-]", name.strip().partition(":")[0]):
        return f"the variable's name contains {invalid[0]!r}: expected NAME=VALUE"
    return "unbalanced quotes in the value: close the quote, and escape inner quotes as \\' or \\\""


def _read_entry(token: re.Match[str], where: str) -> DotenvEntry:
    text = None
    if token["plain"] is not None:
        text = token["plain"].partition(" #")[0].rstrip()
    elif token["double"] is not None:
        text = _ESCAPE.sub(_unescape, token["double"])
    elif token["single"] is not None:
        text = escape_dollars(token["single"].replace("\\'", "'"))
    return DotenvEntry(token["name"], text, where)


def _unescape(escape: re.Match[str]) -> str:
    return chr(int(escape[1], 8)) if escape[1] else _ESCAPED[escape[2]]
