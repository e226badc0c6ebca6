"""Defines what a trusted front proxy can report about a request."""

from __future__ import annotations

import re
from collections.abc import Iterable

from common.errors import InvalidArgument

MAX_TRUSTED_HOPS = 4  # the front proxies that X-Forwarded-For is followed through
_FORWARDING_HEADER = re.compile(r"x-forwarded-[a-z0-9-]{1,64}", re.IGNORECASE | re.ASCII)
_ALWAYS_READ_HEADERS = ("x-forwarded-for", "x-forwarded-proto")


def is_trustable_header(name: str) -> bool:
    """Return whether an admin can name the header. Such a name needs no quoting in HAProxy's configuration."""
    return bool(_FORWARDING_HEADER.fullmatch(name)) and name.lower() not in _ALWAYS_READ_HEADERS


def parse_trusted_headers(names: Iterable[str]) -> list[str]:
    """Return the names in their usual spelling, without duplicates. Raises InvalidArgument."""
    parsed = []
    for name in names:
        if name.lower() in _ALWAYS_READ_HEADERS:
            raise InvalidArgument(f"header {name} is always read from trusted proxies: remove it from the list")
        if not is_trustable_header(name):
            raise InvalidArgument(
                f"invalid trusted header {name[:100]!r}: expected one name such as X-Forwarded-Host, that starts with "
                "X-Forwarded- and has only letters, digits and hyphens"
            )
        parsed.append(name.title())
    return [*dict.fromkeys(parsed)]
