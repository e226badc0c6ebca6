"""Masks credentials in URLs (https://user:password@host) in all text that is displayed or logged."""

from __future__ import annotations

import re
from typing import Any

# The patterns are compiled on first use, because most commands need none.
_USERINFO = r"""(?x)(?<=://)
    (?!(?<=ssh://)[\w.-]+@[^@\s]*(?:\s|$))  # an SSH login name is not a secret
    (?:
    [^/\s]*
    | [^/\s:@[]+:(?!\d+\b)[^@\n]*  # a password with a slash or space is invalid but still secret; the lookahead excludes ports
    )@"""
_UP_TO_LAST_AT = "(?m)^.*@"  # avoids rescanning the text after the last @ for each URL
_URL_QUERY = r"\?\S+"
_JOINERS = "\u200c\u200d"  # zero-width, but part of emoji and of Persian and Indic words
MASK = "***"


def mask_credentials(text: str) -> str:
    if "://" not in text:
        return text
    return re.sub(_UP_TO_LAST_AT, lambda line: re.sub(_USERINFO, f"{MASK}@", line[0]), text)


def mask_url_query(text: str) -> str:
    """Mask the credentials and the queries of the URLs in `text`. A query can hold a token."""
    return re.sub(_URL_QUERY, f"?{MASK}", mask_credentials(text))


def mask_nested_credentials(value: Any) -> Any:
    match value:
        case str():
            return mask_credentials(value)
        case dict():
            return {key: mask_nested_credentials(item) for key, item in value.items()}
        case list() | tuple():
            return [mask_nested_credentials(item) for item in value]
    return value


def sanitize_line(text: str) -> str:
    """Reduce untrusted text to a single line without terminal control characters."""
    return " ".join("".join(char if char.isprintable() or char in _JOINERS else " " for char in text).split())
