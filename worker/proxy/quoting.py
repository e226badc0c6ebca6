"""Quotes user input for HAProxy's configuration, so that each value stays one literal word (configuration manual, section 2.2)."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Sequence
from urllib.parse import quote

_SAFE_WORD = re.compile(r"[A-Za-z0-9_./:@%+,=^~*-]+")
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")
_INVALID_NAME_CHARACTER = re.compile(r"[^A-Za-z0-9.-]")
_MAX_VALUES_PER_LINE = 30  # HAProxy allows 64 words per line
_MAX_NAME_LENGTH = 200  # file names are limited to 255 bytes


def quote_haproxy_word(text: str) -> str:
    """Quote the text as one word. Control characters are replaced with spaces."""
    text = _CONTROL.sub(" ", text)
    return text if _SAFE_WORD.fullmatch(text) else "'" + text.replace("'", r"'\''") + "'"


def quote_haproxy_log_format(text: str) -> str:
    """Quote the text for a log-format argument (section 8.2.4), in which % starts a variable."""
    return quote_haproxy_word(text.replace("%", "%%"))


def acl_lines(definition: str, values: Sequence[str]) -> Iterator[str]:
    """Yield the lines of an ACL that matches any of the values. `definition` is its name, criterion and flags."""
    for first in range(0, len(values), _MAX_VALUES_PER_LINE):
        yield f"  acl {definition} -- {' '.join(map(quote_haproxy_word, values[first : first + _MAX_VALUES_PER_LINE]))}"


def percent_encode_path(text: str) -> str:
    """Percent-encode a path as it appears in requests and map files, so that it contains no whitespace."""
    return quote(text, safe="/%:@!$&'()*+,;=~")


def sanitize_name(text: str) -> str:
    return _INVALID_NAME_CHARACTER.sub("_", text)


def unique_host_name(host: str) -> str:
    """Return a backend or file name that no other hostname maps to. Without the hash, _.example.com would match *.example.com."""
    if "_" in host or len(host) > _MAX_NAME_LENGTH:
        return f"{sanitize_name(host[:_MAX_NAME_LENGTH])}_{hashlib.sha256(host.encode()).hexdigest()[:16]}"
    return sanitize_name(host)
