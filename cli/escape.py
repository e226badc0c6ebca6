"""Escapes untrusted text, so that a terminal neither interprets control sequences in it nor reorders it.

Errors from registries and tasks, labels, and commands in images may contain anything. JSON and `--format` output is not escaped.
"""

from __future__ import annotations

import sys
import unicodedata
from collections.abc import Iterable

_ALLOWED_CHARS = "\t\u00ad\u200c\u200d"  # tab, soft hyphen, and the joiners that emoji and many scripts need
_INVISIBLE_CATEGORIES = ("Cc", "Cf", "Cs", "Zl", "Zp")  # Unicode categories without a glyph


def escape_control_chars(text: str) -> str:
    """Replace control characters, including newlines, and bidirectional marks with backslash escapes."""
    return text if text.isprintable() else "".join(map(_escape_char, text))


def escape_controls_keep_newlines(text: str) -> str:
    """Escape control characters, but keep newlines."""
    return text if text.isprintable() else "\n".join(map(escape_control_chars, text.split("\n")))


def echo(text: str, *, err: bool = False) -> None:
    """Print and flush a line, escaping control characters. Stdout is flushed first to keep both streams in order."""
    sys.stdout.flush()
    print(escape_controls_keep_newlines(text), file=sys.stderr if err else sys.stdout, flush=True)


def print_escaped(lines: Iterable[str]) -> None:
    for line in lines:
        print(escape_control_chars(line))


def _escape_char(char: str) -> str:
    if char.isprintable() or char in _ALLOWED_CHARS:
        return char
    return char.encode("unicode_escape").decode() if unicodedata.category(char) in _INVISIBLE_CATEGORIES else char
