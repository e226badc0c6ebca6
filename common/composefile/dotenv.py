"""Parses dotenv files as Docker Compose does: `.env`, `env_file`, `label_file`, and the env files of included projects."""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Mapping

from common.compose.ciphertext import has_ciphertext
from common.composefile.budget import ComposeExpansionBudget
from common.composefile.interpolate import UnsetCallback, ignore_unset_variable, interpolate, referenced_variables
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
    requires_values: bool = False,
) -> dict[str, str]:
    """Return the variables of `text`. Names are looked up in `env`, in earlier lines, then in `fallback`. Raises InvalidArgument."""
    variables: dict[str, str] = {}
    scope = ChainMap({**env}, variables, {**fallback})
    budget = budget or ComposeExpansionBudget()
    line = 1
    for token in _TOKEN.finditer(text):
        if token["wrong"] and has_ciphertext(text):
            raise InvalidArgument(f"{path} is encrypted with sops: decrypt it with `sops decrypt`")
        if token["wrong"]:
            raise InvalidArgument(f"{path}, line {line}: {_explain_error(text.splitlines()[line - 1])}")
        if (
            token["name"]
            and (value := _parse_value(token, scope, f"{path}, line {line}", on_unset, budget)) is not None
        ):
            variables[token["name"]] = value
        elif token["name"] and requires_values:
            raise InvalidArgument(
                f"{path}, line {line}: expected NAME=VALUE, with quotes around a value of several lines"
            )
        line += token[0].count("\n")
    return variables


def find_dotenv_references(text: str) -> set[str]:
    """Return the names that parse_dotenv() can look up."""
    names = set()
    for token in _TOKEN.finditer(text):
        names |= referenced_variables([token["plain"], token["double"]])
        if token["name"] and token.group("plain", "double", "single") == (None, None, None):
            names.add(token["name"])
    return names


def _explain_error(line: str) -> str:
    """Explain what is wrong with a line, without showing the value, which may be a password."""
    name, equals, _ = line.removeprefix("export ").partition("=")
    if not equals or not name.strip():
        return "expected NAME=VALUE"
    if " " in name.strip():
        return f"variable name {name.strip()!r} contains a space: expected NAME=VALUE"
    if invalid := re.search(r"[^\w.\[\]-]", name.strip().partition(":")[0]):
        return f"the variable's name contains {invalid[0]!r}: expected NAME=VALUE"
    return "unbalanced quotes in the value: close the quote, and escape inner quotes as \\' or \\\""


def _parse_value(
    token: re.Match[str], scope: Mapping[str, str], where: str, on_unset: UnsetCallback, budget: ComposeExpansionBudget
) -> str | None:
    if (plain := token["plain"]) is not None:
        return str(interpolate(plain.partition(" #")[0].rstrip(), scope, where, on_unset=on_unset, budget=budget))
    if (double := token["double"]) is not None:
        return str(interpolate(_ESCAPE.sub(_unescape, double), scope, where, on_unset=on_unset, budget=budget))
    return scope.get(token["name"]) if token["single"] is None else token["single"].replace("\\'", "'")


def _unescape(escape: re.Match[str]) -> str:
    return chr(int(escape[1], 8)) if escape[1] else _ESCAPED[escape[2]]
