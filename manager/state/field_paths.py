"""Edits the nested fields of immutable objects by attribute path, such as "spec.data"."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace


def map_field(value: Any, path: str, edit: Callable[[Any], Any]) -> Any:
    """Return a copy of `value` with `edit` applied to the field at `path`. A path through a list leads to each of its items."""
    if not path:
        return edit(value)
    if isinstance(value, list):
        return [map_field(item, path, edit) for item in value]
    name, _, rest = path.partition(".")
    return replace(value, **{name: map_field(getattr(value, name), rest, edit)})
