"""Coerces values that compose files can write in several forms: list or map, string or list, number or string.

Interpolation always produces strings, so each value is converted afterward to the type that its key requires. All functions raise
ComposeError with the path `where`.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Mapping
from contextlib import suppress
from math import isfinite
from typing import Any, TypeVar

from common.compose.errors import REMOVED_ITEM, ComposeError
from common.compose.scalars import format_yaml_scalar, resolve_yaml_scalar
from common.limits import INT64, UINT32, UINT64, out_of_range_message
from common.notation.fields import parse_int_field
from common.notation.units import parse_bytes, parse_cpus, parse_duration
from common.text.booleans import parse_yaml_bool

T = TypeVar("T")
ValueParser = Callable[[Any, str], Any]
_HOST = re.compile(r"([^:=]*[:=]?)(.*)", re.DOTALL)


def as_key_value_map(value: Any, where: str) -> dict[str, str | None]:
    """Convert {a: 1} or ["a=1"] to {"a": "1"}. A name without a value maps to None."""
    if isinstance(value, dict):
        return {key: None if item is None else as_str(item, f"{where}.{key}") for key, item in value.items()}
    items = as_list(value, where)
    for index, item in enumerate(items):
        if isinstance(item, dict):
            raise ComposeError(where, "use either '- NAME=VALUE' or 'NAME: VALUE'", at=f"{where}[{index}]")
    split = (as_str(item, where).partition("=") for item in items)
    return {key: text if equals else None for key, equals, text in split}


def as_labels(value: Any, where: str) -> dict[str, str]:
    return {key: text or "" for key, text in as_key_value_map(value, where).items()}


def as_str(value: Any, where: str) -> str:
    if isinstance(value, dict | list):
        raise ComposeError(where, f"must be a string, not a {'mapping' if isinstance(value, dict) else 'list'}")
    return format_yaml_scalar(value)


def as_bool(value: Any, where: str) -> bool:
    flag = parse_yaml_bool(as_str(value, where))
    if flag is None:
        raise ComposeError(where, f"must be true or false, not {value!r}")
    return flag


def as_int(value: Any, where: str, allowed: range = INT64) -> int:
    return _check_range(
        parse_compose_value(lambda text: parse_int_field(where.rpartition(".")[2], text), value, where), where, allowed
    )


def as_uint(value: Any, where: str) -> int:
    return as_int(value, where, UINT64)


def as_file_mode(value: Any, where: str) -> int:
    """Parse a file mode. YAML has already converted an unquoted 0440, but not a quoted one."""
    mode = (
        value
        if type(value) is int
        else parse_compose_value(lambda text: parse_int_field("mode", text, 8), value, where)
    )
    return _check_range(mode, where, UINT32)


def as_umask(value: Any, where: str) -> int:
    """Parse a mask as YAML reads a number, even if it is quoted: only a leading 0 makes it octal."""
    mask = resolve_yaml_scalar(as_str(value, where))
    if type(mask) is not int:
        raise ComposeError(where, f"must be an octal number such as 027, not {value!r}")
    return _check_range(mask, where, UINT32)


def _check_range(number: int, where: str, allowed: range) -> int:
    if violation := out_of_range_message(number, allowed):
        raise ComposeError(where, violation)
    return number


def as_float(value: Any, where: str) -> float:
    with suppress(ValueError):
        if isfinite(number := float(as_str(value, where))):
            return number
    raise ComposeError(where, f"must be a number, not {value!r}")


def as_extra_hosts(value: Any, where: str) -> list[str]:
    """Return `extra_hosts` as NAME:ADDRESS strings. A host may have a list of addresses, or comma-separated ones."""
    if isinstance(value, dict):
        value = [f"{name}:{ip}" for name, ips in value.items() for ip in as_str_list(ips, where)]
    split = (_HOST.fullmatch(host) for host in as_str_list(value, where))
    return [f"{host[1]}{address}" for host in split if host for address in host[2].split(",")]


def as_command(value: Any, where: str) -> list[str]:
    """Return a command's arguments. A list is used as is, and a string is split like a shell command."""
    if isinstance(value, list):
        return as_str_list(value, where)
    try:
        return shlex.split(as_str(value, where))
    except ValueError as error:
        raise ComposeError(where, f"{error}") from None


def as_str_list(value: Any, where: str) -> list[str]:
    if value is None:
        return []
    if not isinstance(value, list):
        return [as_str(value, where)]
    for index, item in enumerate(value):
        if isinstance(item, dict):
            raise ComposeError(
                where, "must be a string, not a mapping: remove the dash or the colon", at=f"{where}[{index}]"
            )
    return [as_str(item, where) for item in value]


def as_list(value: Any, where: str) -> list[Any]:
    if value is None:
        return []
    if not isinstance(value, list):
        raise ComposeError(where, "must be a list: start each entry with a dash and a space")
    return value


def parse_each(value: Any, where: str, parse: Callable[[Any, str], T]) -> list[T]:
    """Parse each item of a list, passing its path to `parse`."""
    items = enumerate(as_list(value, where))
    return [parse(item, f"{where}[{index}]") for index, item in items if item is not REMOVED_ITEM]


def parse_compose_value(parse: Callable[[str], T], value: Any, where: str) -> T:
    """Apply a parser from common/notation, converting its ValueError to a ComposeError."""
    text = as_str(value, where)
    try:
        return parse(text)
    except ValueError as error:
        raise ComposeError(where, f"{error}") from None


def as_duration(value: Any, where: str) -> int:
    return parse_compose_value(parse_duration, value, where)


def as_size(value: Any, where: str) -> int:
    return parse_compose_value(parse_bytes, value, where)


def as_cpus(value: Any, where: str) -> int:
    return parse_compose_value(parse_cpus, value, where)


def translate_keys_to_api_fields(
    entry: Mapping[str, Any], table: Mapping[str, tuple[str, ValueParser]], where: str
) -> dict[str, Any]:
    """Convert the non-null keys that `table` lists to API fields. A table entry looks like {"retries": ("Retries", as_int)}."""
    return {
        name: parse(entry[key], f"{where}.{key}") for key, (name, parse) in table.items() if entry.get(key) is not None
    }
