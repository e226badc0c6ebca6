"""Reduces stored objects to what version 0.3.0 stored, because the data of every release must still open."""

from functools import cache
from pathlib import Path
from typing import Any

import msgspec


@cache
def _read_stored_fields() -> dict[str, set[str]]:
    """Return the serialized names of the release's fields, by the struct's name."""
    lines = Path(__file__).with_name("older_fields.txt").read_text().splitlines()
    entries = (line.split(":") for line in lines if not line.startswith("#"))
    return {struct: set(keys.split()) for struct, keys in entries}


def without_newer_fields(value: Any) -> Any:
    """Return a stored object, or a part of it, with the default in each field that the release lacked."""
    if isinstance(value, list):
        return [without_newer_fields(item) for item in value]
    if isinstance(value, dict):
        return {key: without_newer_fields(item) for key, item in value.items()}
    if not isinstance(value, msgspec.Struct) or value.__struct_config__.array_like:
        return value

    stored_keys = _read_stored_fields()[type(value).__name__]
    fields = {}
    for name, key in zip(value.__struct_fields__, value.__struct_encode_fields__, strict=True):
        if key in stored_keys:
            fields[name] = without_newer_fields(getattr(value, name))
    return type(value)(**fields)
