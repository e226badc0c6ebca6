"""Implements Go's semantics for field lookup, truthiness and printing."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from common.template.rules import TemplateError


class MissingTemplateField:
    """Represents a missing field, which is falsy.

    Printing it is an error if the name is capitalized like a Go struct field. Otherwise it is a map key and prints as `<no
    value>`.
    """

    def __init__(self, name: str, available: Mapping[str, Any]) -> None:
        self.name = name
        self._known = available

    def error(self) -> TemplateError:
        return TemplateError(f'map has no entry for key "{self.name}". Available keys: {", ".join(self._known)}')


def lookup_template_field(value: Any, name: str) -> Any:
    """Return the field `name` of a value. Raises TemplateError if the value cannot have fields."""
    if isinstance(value, MissingTemplateField):
        raise value.error()
    if isinstance(value, Mapping):
        return value[name] if name in value else MissingTemplateField(name, value)
    if value is None:
        raise TemplateError(f"nil pointer evaluating field {name}")
    raise TemplateError(f"can't evaluate field {name} in a {type_name(value)}")


def is_truthy(value: Any) -> bool:
    return not isinstance(value, MissingTemplateField) and bool(value)


def type_name(value: Any) -> str:
    names = {str: "string", bool: "bool", int: "number", float: "number", list: "list"}
    return names.get(type(value), "map" if isinstance(value, Mapping) else type(value).__name__)


def format_value(value: Any, nested: bool = False) -> str:
    """Format a value as Go's fmt package does."""
    if isinstance(value, MissingTemplateField):
        if value.name[:1].isupper():
            raise value.error()
        return "<no value>"
    if value is None:
        return "<nil>" if nested else "<no value>"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return f"{value:.0f}" if value.is_integer() and abs(value) < 1e21 else repr(value)
    if isinstance(value, Mapping):
        return f"map[{' '.join(f'{key}:{format_value(value[key], True)}' for key in sorted(value))}]"
    if isinstance(value, (list, tuple)):
        return f"[{' '.join(format_value(item, True) for item in value)}]"
    return str(value)
