"""Defines the template functions: Go's built-ins and Docker's additions."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from typing import Any

from common.template.rules import TemplateArgumentError
from common.template.values import MissingTemplateField, format_value, is_truthy, type_name

_MAX_ADDED_LENGTH = 1_000_000  # characters that a function may add, as in Go
_VERB = re.compile(r"%([-+ 0#]*+)([1-9]\d*+)?(?:\.(\d++))?([a-zA-Z%])")  # flags, width, precision, kind


def _json(value: Any) -> str:
    if isinstance(value, MissingTemplateField):
        raise value.error()
    plain = dict(value) if isinstance(value, Mapping) else value
    return json.dumps(plain, ensure_ascii=False, separators=(",", ":"))


def _index(value: Any, *keys: Any) -> Any:
    for key in keys:
        if isinstance(value, Mapping):
            value = value.get(key, "")
        elif isinstance(value, (list, tuple, str)) and isinstance(key, int):
            if not 0 <= key < len(value):
                raise TemplateArgumentError(f"index out of range: {key} of {len(value)} elements")
            value = value[key]
        else:
            raise TemplateArgumentError(f"cannot index a {type_name(value)} by {key!r}")
    return value


def _length(value: Any) -> int:
    if isinstance(value, (Mapping, list, tuple, str)):
        return len(value)
    raise TemplateArgumentError(f"a {type_name(value)} has no length")


def _printf(fmt: str, *values: Any) -> str:
    remaining = list(values)

    def verb(match: re.Match[str]) -> str:
        if match[4] == "%":
            return "%"
        if not remaining:
            raise TemplateArgumentError(f"printf: too few values for {fmt!r}")
        value = remaining.pop(0)
        kind = match[4] if match[4] in "dfeEgGxX" else "s"
        text = json.dumps(format_value(value)) if match[4] == "q" else value if kind != "s" else format_value(value)
        try:
            return f"{match[0][:-1]}{kind}" % text
        except (TypeError, ValueError):
            raise TemplateArgumentError(f"printf: cannot format {value!r} with {match[0]}") from None

    _check_size(sum(int(match[2] or 0) + int(match[3] or 0) for match in _VERB.finditer(fmt)))
    return _VERB.sub(verb, fmt)


def _check_size(size: int) -> None:
    if size > _MAX_ADDED_LENGTH:
        raise TemplateArgumentError(f"output of {size:,} characters exceeds the limit of {_MAX_ADDED_LENGTH:,}")


def _equal(first: Any, *others: Any) -> bool:
    if not others:
        raise TemplateArgumentError("eq requires at least two arguments")
    return any(first == other for other in others)


def _comparison(compare: Callable[[Any, Any], bool]) -> Callable[[Any, Any], bool]:
    def check(a: Any, b: Any) -> bool:
        try:
            return compare(a, b)
        except TypeError:
            raise TemplateArgumentError(f"cannot compare a {type_name(a)} with a {type_name(b)}") from None

    return check


def _and(first: Any, *others: Any) -> Any:
    return next((value for value in (first, *others) if not is_truthy(value)), (first, *others)[-1])


def _or(first: Any, *others: Any) -> Any:
    return next((value for value in (first, *others) if is_truthy(value)), (first, *others)[-1])


def join(separator: str, *values: Any) -> str:
    _check_size(len(separator) * len(values))
    return separator.join(format_value(value) for value in values)


def _pad(text: Any, left: int, right: int) -> str:
    _check_size(max(left, right))
    return " " * left + format_value(text) + " " * right if format_value(text) else ""


def _slice(value: Any, start: int = 0, end: int | None = None) -> Any:
    return value[start:end]


GO_FUNCTIONS: dict[str, Callable[..., Any]] = {
    "and": _and,
    "or": _or,
    "not": lambda value: not is_truthy(value),
    "eq": _equal,
    "ne": lambda a, b: a != b,
    "lt": _comparison(lambda a, b: a < b),
    "le": _comparison(lambda a, b: a <= b),
    "gt": _comparison(lambda a, b: a > b),
    "ge": _comparison(lambda a, b: a >= b),
    "index": _index,
    "len": _length,
    "slice": _slice,
    "print": lambda *values: "".join(format_value(value) for value in values),
    "println": lambda *values: " ".join(format_value(value) for value in values) + "\n",
    "printf": _printf,
}
DOCKER_FUNCTIONS: dict[str, Callable[..., Any]] = {
    **GO_FUNCTIONS,
    "json": _json,
    "join": lambda values, separator: join(separator, *values or ()),
    "split": lambda text, separator: text.split(separator),
    "lower": lambda text: format_value(text).lower(),
    "upper": lambda text: format_value(text).upper(),
    "title": lambda text: re.sub(r"\b\w", lambda m: m[0].upper(), format_value(text)),
    "trim": lambda text, marks=None: format_value(text).strip(marks),
    "pad": _pad,
    "truncate": lambda text, length: format_value(text)[:length],
}
