"""Interpolates variables: $NAME, ${NAME}, ${NAME:-default}, ${NAME-default}, ${NAME:?message}, ${NAME:+other} and $$.

Defaults can be nested, as in ${NAME:-${OTHER:-x}}. Any other dollar sign is literal.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from common.compose.errors import ComposeError
from common.compose.override import YamlOverrideTag
from common.composefile.budget import ComposeExpansionBudget

_MAX_DEPTH = 20
_START = re.compile(r"\$(?:(?P<escaped>\$)|(?P<plain>[A-Za-z_]\w*)|(?P<brace>\{))", re.ASCII)
_STRAY_DOLLAR = re.compile(r"(?<!\$)(?:\$\$)*\$(?![$A-Za-z_{])")
_NAME = re.compile(r"([A-Za-z_]\w*)(:?[-?+])?", re.ASCII)
_REFERENCE = re.compile(r"\$\$|\$\{?([A-Za-z_]\w*)", re.ASCII)
_REQUIRED_REFERENCE = re.compile(r"\$\$|\$([A-Za-z_]\w*)|\$\{([A-Za-z_]\w*)(?:\}|:?\?)", re.ASCII)
_BRACE = re.compile(r"[{}]")

UnsetCallback = Callable[[str, str], None]  # called with the name of an unset variable and the path that uses it


class MissingVariableError(ComposeError):
    """Reports a ${NAME:?} without a value."""


class UnresolvedValue(str):
    """Stands for an env file's value that lacks a required variable. It is empty, and raises `error` in a setting that is needed."""

    __slots__ = ("error",)
    error: MissingVariableError

    @classmethod
    def from_error(cls, error: MissingVariableError) -> UnresolvedValue:
        value = cls()
        value.error = error
        return value


def ignore_unset_variable(name: str, location: str) -> None:
    """Do nothing; this is the default UnsetCallback."""


def unset_variable_warning(name: str, location: str) -> str:
    return f"{location}: variable {name} is not set, defaulting to an empty string (use $$ for a literal $)"


def interpolate(
    value: Any,
    env: Mapping[str, str],
    path: str = "",
    *,
    strict: bool = False,
    defers_required: bool = False,
    needed_paths: re.Pattern[str] | None = None,
    on_unset: UnsetCallback = ignore_unset_variable,
    budget: ComposeExpansionBudget | None = None,
) -> Any:
    """Return `value` with variables replaced in all of its strings. Raises ComposeError.

    With `strict`, a stray dollar sign is an error, as in `docker stack`. With `defers_required`, an unset ${NAME:?} is passed to
    `on_unset` instead of being an error. With `needed_paths`, it is empty in the settings whose paths do not match.
    """
    budget = budget or ComposeExpansionBudget()
    return _Interpolator(env, strict, defers_required, needed_paths, on_unset, budget).substitute(value, path)


def referenced_variables(value: Any) -> set[str]:
    """Return the names that interpolate() can look up for `value`, including those in defaults."""
    return {name for text in _list_strings(value) for name in _REFERENCE.findall(text) if name}


def required_variables(value: Any) -> set[str]:
    """Return the names that `value` refers to without a default or an alternative, as in $A, ${B} and ${C:?}."""
    matches = (match for text in _list_strings(value) for match in _REQUIRED_REFERENCE.findall(text))
    return {name for match in matches for name in match if name}


def _list_strings(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, YamlOverrideTag):
        yield from _list_strings(value.value)
    elif isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _list_strings(item)


class VariableReference(NamedTuple):
    """Describes how the files use a variable. `alternate` is the text that replaces it if it is set."""

    name: str
    is_required: bool = False
    default: str = ""
    alternate: str = ""


def describe_variables(value: Any) -> list[VariableReference]:
    """Return one entry for each variable in `value`, combining its uses."""
    found = {name: VariableReference(name) for name in referenced_variables(value)}
    for name, operator, text in _find_operators(value):
        if operator == "?":
            found[name] = found[name]._replace(is_required=True)
        elif operator == "-":
            found[name] = found[name]._replace(default=text)
        else:
            found[name] = found[name]._replace(alternate=text)
    return [*found.values()]


def _find_operators(value: Any) -> Iterator[tuple[str, str, str]]:
    """Yield the name, the operator without its colon, and the operand of each ${NAME:-operand} and the like."""
    if isinstance(value, dict):
        value = [*value.values()]
    if isinstance(value, list):
        for item in value:
            yield from _find_operators(item)
    elif isinstance(value, str):
        for start in _START.finditer(value):
            match = _NAME.match(value, start.end())
            if start["brace"] and match and match[2]:
                yield match[1], match[2][-1], value[match.end() : _find_closing_brace(value, start.end())]


def escape_dollars(value: Any) -> Any:
    """Escape `value` so that interpolate() returns the original."""
    if isinstance(value, str):
        return value.replace("$", "$$")
    if isinstance(value, dict):
        return {key: escape_dollars(item) for key, item in value.items()}
    return [escape_dollars(item) for item in value] if isinstance(value, list) else value


class _Interpolator(NamedTuple):
    env: Mapping[str, str]
    strict: bool
    defers_required: bool
    needed_paths: re.Pattern[str] | None
    on_unset: UnsetCallback
    budget: ComposeExpansionBudget

    def substitute(self, value: Any, path: str) -> Any:
        if isinstance(value, str):
            if self.strict and _STRAY_DOLLAR.search(value):
                raise _syntax_error(path)
            self.budget.reset_string_length()
            return self._expand(value, path, 0) if "$" in value else value
        if isinstance(value, dict):
            return {key: self.substitute(item, f"{path}.{key}" if path else key) for key, item in value.items()}
        if isinstance(value, list):
            return [self.substitute(item, f"{path}[{index}]") for index, item in enumerate(value)]
        return YamlOverrideTag(self.substitute(value.value, path)) if isinstance(value, YamlOverrideTag) else value

    def _expand(self, text: str, path: str, depth: int) -> str:
        if depth > _MAX_DEPTH:
            raise ComposeError(path, f"invalid interpolation: variables are nested more than {_MAX_DEPTH} levels deep")
        parts, position = [], 0
        while match := _START.search(text, position):
            parts.append(text[position : match.start()])
            position = match.end()
            if match["escaped"]:
                parts.append("$")
            elif match["plain"]:
                parts.append(self._lookup(match["plain"], path))
            else:
                end = _find_closing_brace(text, position)
                parts.append(self._expand_braced(text[position:end] if end >= 0 else "", path, depth))
                position = end + 1
        return "".join([*parts, text[position:]])

    def _is_needed(self, path: str) -> bool:
        return self.needed_paths is None or bool(self.needed_paths.match(path))

    def _read_value(self, name: str, path: str) -> str | None:
        value = self.env.get(name)
        if isinstance(value, UnresolvedValue) and self._is_needed(path):
            raise value.error
        return value

    def _lookup(self, name: str, path: str) -> str:
        value = self._read_value(name, path)
        if value is None:
            self.on_unset(name, path)
        return self.budget.add_substitution(value or "", path)

    def _expand_braced(self, body: str, path: str, depth: int) -> str:
        match = _NAME.match(body)
        if match is None or (match[2] is None and match.end() < len(body)):
            raise _syntax_error(path)
        name, operator, rest = match[1], match[2] or "", body[match.end() :]
        if not operator:
            return self._lookup(name, path)
        value = self._read_value(name, path)
        is_set = bool(value) if operator.startswith(":") else value is not None
        if operator.endswith("+"):
            return self._expand(rest, path, depth + 1) if is_set else ""
        if is_set:
            return self.budget.add_substitution(value or "", path)
        if operator.endswith("?") and not self._is_needed(path):
            return ""
        if operator.endswith("?") and value is None and self.defers_required:
            return self._lookup(name, path)
        fallback = self._expand(rest, path, depth + 1)
        if operator.endswith("?"):
            raise MissingVariableError(path, f"required variable {name} is missing a value: {fallback or 'set it'}")
        return fallback


def _find_closing_brace(text: str, position: int) -> int:
    """Return the index of the `}` that matches the `{` before `position`. If none matches, return the last `}`, or -1."""
    depth = 1
    for match in _BRACE.finditer(text, position):
        depth += 1 if match[0] == "{" else -1
        if not depth:
            return match.start()
    return text.rfind("}", position)


def _syntax_error(path: str) -> ComposeError:
    return ComposeError(path, "invalid interpolation: use $NAME, ${NAME}, or $$ for a literal dollar sign")
