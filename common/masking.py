"""Masks credentials in URLs (https://user:password@host) in all text that is displayed or logged."""

from __future__ import annotations

import ctypes
import re
from pathlib import Path
from typing import Any

_USERINFO = re.compile(
    r"""(?<=://)
    (?!(?<=ssh://)[\w.-]+@[^@\s]*(?:\s|$))  # an SSH login name is not a secret
    (?:
    [^/\s]*
    | [^/\s:@[]+:(?!\d+\b)[^@\n]*  # a password with a slash or space is invalid but still secret; the lookahead excludes ports
    )@""",
    re.VERBOSE,
)
_UP_TO_LAST_AT = re.compile("^.*@", re.MULTILINE)  # avoids rescanning the text after the last @ for each URL
_URL_QUERY = re.compile(r"\?\S+")
_ARGV_USERINFO = re.compile(rb"(?<=://)[^/\0]*@")
_ARGV_STAT_FIELDS = slice(45, 47)  # arg_start and arg_end in proc(5), counted from the state field
MASK = "***"


def mask_credentials(text: str) -> str:
    return _UP_TO_LAST_AT.sub(lambda line: _USERINFO.sub(f"{MASK}@", line[0]), text) if "://" in text else text


def mask_url_query(text: str) -> str:
    """Mask the credentials and the queries of the URLs in `text`. A query can hold a token."""
    return _URL_QUERY.sub(f"?{MASK}", mask_credentials(text))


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
    return " ".join("".join(char if char.isprintable() else " " for char in text).split())


def mask_process_command_line() -> None:
    """Mask credentials in this process's command line, which every user of the machine can read."""
    fields = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    start, end = (int(field) for field in fields[_ARGV_STAT_FIELDS])
    argv = ctypes.string_at(start, end - start)
    masked = _ARGV_USERINFO.sub(lambda match: b"*" * (len(match[0]) - 1) + b"@", argv)
    ctypes.memmove(start, masked, len(argv))
