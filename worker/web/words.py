"""Users' texts within HAProxy's configuration: each stays one word, and the very text. Configuration manual, 2.2. Pure."""

from __future__ import annotations

import re
from urllib.parse import quote

_SAFE_WORD = re.compile(r"[A-Za-z0-9_./:@%+,=^~*-]+")
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")
_INVALID_NAME_CHARACTER = re.compile(r"[^A-Za-z0-9.-]")


def quote_word(text: str) -> str:
    """Control characters have no place in a line: they become spaces."""
    text = _CONTROL.sub(" ", text)
    return text if _SAFE_WORD.fullmatch(text) else "'" + text.replace("'", r"'\''") + "'"


def quote_format(text: str) -> str:
    """The same where HAProxy expects a format (8.2.4), in which % begins a variable."""
    return quote_word(text.replace("%", "%%"))


def encode_path(text: str) -> str:
    """As it comes in requests and stands in map files: without anything that ends a word or a line."""
    return quote(text, safe="/%:@!$&'()*+,;=~")


def sanitize_name(text: str) -> str:
    """For a part of the configuration: of the letters that names may have."""
    return _INVALID_NAME_CHARACTER.sub("_", text)
