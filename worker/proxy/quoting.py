"""Quotes user input for HAProxy's configuration, so that each value stays one literal word (configuration manual, section 2.2)."""

from __future__ import annotations

import re
from urllib.parse import quote

_SAFE_WORD = re.compile(r"[A-Za-z0-9_./:@%+,=^~*-]+")
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")
_INVALID_NAME_CHARACTER = re.compile(r"[^A-Za-z0-9.-]")


def quote_word(text: str) -> str:
    """Quote the text as one word. Control characters are replaced with spaces."""
    text = _CONTROL.sub(" ", text)
    return text if _SAFE_WORD.fullmatch(text) else "'" + text.replace("'", r"'\''") + "'"


def quote_format(text: str) -> str:
    """Quote the text for a log-format argument (section 8.2.4), in which % starts a variable."""
    return quote_word(text.replace("%", "%%"))


def encode_path(text: str) -> str:
    """Percent-encode a path as it appears in requests and map files, so that it contains no whitespace."""
    return quote(text, safe="/%:@!$&'()*+,;=~")


def sanitize_name(text: str) -> str:
    return _INVALID_NAME_CHARACTER.sub("_", text)
