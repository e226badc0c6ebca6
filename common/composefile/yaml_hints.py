"""Explains YAML syntax errors in terms of the likely typo instead of what the parser expected.

The explanation is guessed from the surrounding lines. If no guess applies, the parser's message is used.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    import yaml

_MAX_EXCERPT_WIDTH = 72  # characters shown per line
_KEY = re.compile(r"""\s*(?:- +)*[\w."'/-]+:(?=\s|$)""")  # the start of a map entry
_NO_SPACE_AFTER_COLON = re.compile(r"\s*(?:- +)?([A-Za-z_][\w-]*):(?!//)(\S.*)")
_QUOTED = re.compile(r"""(?:.*?[:-])?\s+(?P<quote>["'])""")
_RESERVED = re.compile(r"\s*(?:- +)*(?:[\w.-]+: +)?([@`%*&!|>])")


class YamlHint(NamedTuple):
    """Explains a syntax error. `line` is 1-based."""

    line: int
    sentence: str


def explain_yaml_error(text: str, error: yaml.MarkedYAMLError) -> YamlHint | None:
    """Guess the cause of a parser error. Return None if the error has no position."""
    mark = error.problem_mark or error.context_mark
    if mark is None:
        return None
    lines = text.split("\n")
    at = _ErrorPosition(lines, min(mark.line, len(lines) - 1), mark.column)
    begun = error.context_mark.line + 1 if error.context_mark else 0
    for guess in (
        _detect_bad_character,
        _detect_merge_conflict,
        _detect_bad_quote,
        _detect_bad_bracket,
        _detect_reserved_character,
        _detect_bad_indent,
        _detect_bad_colon,
        _detect_mixed_list,
    ):
        if found := guess(at, f"{error.context or ''}: {error.problem or ''}", begun):
            return found
    return YamlHint(at.number + 1, f"no valid YAML: {error.problem}")


def format_excerpt(text: str, line: int) -> str:
    """Format the line and the one before it for display below an error message."""
    lines = text.split("\n")
    shown = [(number, lines[number - 1]) for number in (line - 1, line) if 0 < number <= len(lines)]
    return "\n".join(f"{number:>5} | {found[:_MAX_EXCERPT_WIDTH]}".rstrip() for number, found in shown if found.strip())


class _ErrorPosition:
    def __init__(self, lines: list[str], number: int, column: int) -> None:
        self.lines, self.number, self.column = lines, number, column
        self.line = lines[number]
        above = (n for n in range(number - 1, -1, -1) if lines[n].strip() and not lines[n].lstrip().startswith("#"))
        self.previous_number = next(above, -1)  # index of the last line above that is not blank or a comment
        self.previous_line = lines[self.previous_number] if self.previous_number >= 0 else ""


def _detect_bad_character(at: _ErrorPosition, problem: str, begun: int) -> YamlHint | None:
    """Detect tabs, no-break spaces, Markdown fences and unknown escapes."""
    if "\t" in at.line[: _indentation(at.line)]:
        return YamlHint(at.number + 1, "indent with spaces, not with tabs")
    for number in (at.previous_number, at.number):
        if number >= 0 and "\u00a0" in at.lines[number]:
            return YamlHint(number + 1, "there is a no-break space, as text from web pages has: type a plain one")
    if at.line.startswith("```"):
        return YamlHint(at.number + 1, "leave out the ``` around the text")
    if "unknown escape" in problem:
        return YamlHint(
            at.number + 1, "between double quotes \\ begins a special character: use single quotes, or write \\\\"
        )
    return None


def _detect_merge_conflict(at: _ErrorPosition, problem: str, begun: int) -> YamlHint | None:
    found = (number for number, line in enumerate(at.lines, 1) if line.startswith("<<<<<<< "))
    return next(
        (YamlHint(number, "git left a conflict here: keep one side, and remove its marks") for number in found), None
    )


def _detect_bad_quote(at: _ErrorPosition, problem: str, begun: int) -> YamlHint | None:
    """Detect quoting errors. An unclosed quote swallows the following lines up to the next quote."""
    if "quoted scalar" in problem:
        return YamlHint(begun, "the quote is not closed")
    for number in range(at.number - 1, -1, -1):
        match = _QUOTED.match(at.lines[number])
        if match and at.lines[number].count(match["quote"]) == 1:
            return YamlHint(number + 1, "the quote is not closed")
    if (match := _QUOTED.match(at.line)) and match.end() <= at.column:
        return YamlHint(at.number + 1, "there is text behind the closing quote: put quotes around all of it, or none")
    return None


def _detect_bad_bracket(at: _ErrorPosition, problem: str, begun: int) -> YamlHint | None:
    if "expected ',' or" in problem:
        return YamlHint(begun, f"a comma is missing, or the closing {problem[-2]}")
    if "flow node" in problem:
        return YamlHint(
            (at.number if at.line else at.previous_number) + 1, "[ or { is not closed, or has a comma too many"
        )
    return None


def _detect_reserved_character(at: _ErrorPosition, problem: str, begun: int) -> YamlHint | None:
    if (match := _RESERVED.match(at.line)) and match.end() >= at.column:
        return YamlHint(at.number + 1, f"put quotes around a text that begins with {match[1]}")
    return None


def _detect_bad_indent(at: _ErrorPosition, problem: str, begun: int) -> YamlHint | None:
    """Detect a line that is indented under a key that already has a value, or between two levels."""
    own, above = _indentation(at.line), _indentation(at.previous_line)
    if (
        own > above
        and _KEY.match(at.line)
        and (key := _KEY.match(at.previous_line))
        and at.previous_line[key.end() :].strip()
    ):
        return _indent_hint(at, own, at.previous_number)
    levels, number = list[int](), at.previous_number
    while number >= 0 and _indentation(at.lines[number]) > own:
        levels.append(number)
        number = _ErrorPosition(at.lines, number, 0).previous_number
    if not levels or (number >= 0 and _indentation(at.lines[number]) == own):
        return None
    nearest = min(levels, key=lambda number: _indentation(at.lines[number]))
    return _indent_hint(at, own, nearest)


def _indent_hint(at: _ErrorPosition, own: int, other: int) -> YamlHint:
    spaces = "1 space" if own == 1 else f"{own} spaces"
    return YamlHint(
        at.number + 1,
        f"indented by {spaces}, line {other + 1} by {_indentation(at.lines[other])}: that must be the same",
    )


def _detect_bad_colon(at: _ErrorPosition, problem: str, begun: int) -> YamlHint | None:
    if "mapping values" not in problem and "could not find expected ':'" not in problem:
        return None
    if (key := _KEY.match(at.line)) and key.end() <= at.column:
        return YamlHint(at.number + 1, "the value has a ': ' in it: put quotes around the value")
    if match := _NO_SPACE_AFTER_COLON.match(at.previous_line):
        return YamlHint(at.previous_number + 1, f"a space is missing behind the colon: write '{match[1]}: {match[2]}'")
    if at.previous_line and not _KEY.match(at.previous_line):
        return YamlHint(at.previous_number + 1, f"there is no colon: write '{_with_colon(at)}'")
    return None


def _with_colon(at: _ErrorPosition) -> str:
    key, _, value = at.previous_line.strip().partition(" ")
    return f"{key}: {value}".strip()


def _detect_mixed_list(at: _ErrorPosition, problem: str, begun: int) -> YamlHint | None:
    """Detect list items mixed with map entries."""
    if at.line.lstrip().startswith("- ") != at.previous_line.lstrip().startswith("- "):
        return YamlHint(
            at.number + 1, f"either all lines begin with a dash, or none: line {at.previous_number + 1} is different"
        )
    return None


def _indentation(line: str) -> int:
    return len(line) - len(line.lstrip())
