"""Texts of others for people's eyes: what a terminal would obey, or show in another order than it is written, becomes visible.

Errors of registries and tasks, labels, and commands in images may hold anything. JSON and `--format` give them exactly.
"""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable

_ALLOWED_CHARS = "\t\u00ad\u200c\u200d"  # the tab, the soft hyphen, and the joiners that emoji and many scripts need
_INVISIBLE_CATEGORIES = ("Cc", "Cf", "Cs", "Zl", "Zp")  # Unicode's categories of what has no shape


def escape_controls(text: str) -> str:
    """Control characters, line breaks among them, and marks that turn the direction of writing, as \\x1b, \\n, \\u202e."""
    return text if text.isprintable() else "".join(map(_escape_char, text))


def escape_multiline(text: str) -> str:
    """The same for a text of several lines."""
    return text if text.isprintable() else "\n".join(map(escape_controls, text.split("\n")))


def print_escaped(lines: Iterable[str]) -> None:
    """Print texts, each as a line."""
    for line in lines:
        print(escape_controls(line))


def _escape_char(char: str) -> str:
    if char.isprintable() or char in _ALLOWED_CHARS:
        return char
    import unicodedata

    return char.encode("unicode_escape").decode() if unicodedata.category(char) in _INVISIBLE_CATEGORIES else char
