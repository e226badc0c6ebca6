"""Parses the comma-separated options of flags such as --mount and --secret: type=bind,source=/a,readonly."""

from __future__ import annotations

import csv
from collections.abc import Iterable

from common.notation.renamed import NO_RENAMES, RenamedKeys
from common.text.booleans import parse_bool


def parse_csv_options(
    text: str, allowed: Iterable[str] = (), renames: RenamedKeys = NO_RENAMES
) -> list[tuple[str, str | None]]:
    """Return (lowercase name, value or None) pairs in order. Quotes protect commas.

    Raises ValueError for a name not in `allowed`, with the current name if it is in `renames`.
    """
    try:
        cells = next(csv.reader([text], strict=True), [])
    except csv.Error as error:
        raise ValueError(f"invalid argument {text!r}: {error}") from None
    fields = []
    for cell in cells:
        name, equals, value = cell.partition("=")
        name = name.strip().lower()
        renames.check_current(name)
        if allowed and name not in allowed:
            raise ValueError(f"invalid field {name!r} in {text!r}: supported fields are {', '.join(allowed)}")
        fields.append((name, value if equals else None))
    if not fields:
        raise ValueError("invalid argument: the value is empty")
    return fields


def parse_bool_field(name: str, value: str | None) -> bool:
    """Parse a boolean option. A name without a value is true."""
    flag = True if value is None else parse_bool(value)
    if flag is None:
        raise ValueError(f"invalid value {value!r} for {name}: must be true or false")
    return flag


def parse_int_field(name: str, value: str | None, base: int = 10) -> int:
    try:
        return int(value or "", base)
    except ValueError:
        raise ValueError(f"invalid value {value!r} for {name}: must be an integer") from None
