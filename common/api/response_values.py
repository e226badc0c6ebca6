"""Converts model values to the JSON values that the types in common/responses declare."""

from __future__ import annotations

from datetime import datetime
from typing import TypeVar, cast

import msgspec

from common.responses import Timestamp

T = TypeVar("T")


def timestamp_json(at: datetime) -> Timestamp:
    return cast(Timestamp, msgspec.to_builtins(at))


def optional_timestamp_json(at: datetime | None) -> Timestamp | None:
    return None if at is None else timestamp_json(at)


def struct_json(struct: msgspec.Struct, declared: type[T]) -> T:
    """Return the JSON form of `struct`. List the two types in tests/unit/formats/test_response_types.py, which compares them."""
    return cast(T, msgspec.to_builtins(struct))


def optional_struct_json(struct: msgspec.Struct | None, declared: type[T]) -> T | None:
    return None if struct is None else struct_json(struct, declared)
