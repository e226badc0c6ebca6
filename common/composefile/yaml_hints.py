"""Explains YAML syntax errors in terms of the likely typo instead of what the parser expected.

The explanation is guessed from the surrounding lines. If no guess applies, the parser's message is used.
"""

from __future__ import annotations

import re
from typing import NamedTuple

import yaml

_MAX_EXCERPT_WIDTH = 72  # characters shown per line
_KEY = re.compile(r"""\s*(?:- +)*[\w."'/-]+:(?=\s|$)""")  # the start of a map entry
_NO_SPACE_AFTER_COLON = re.compile(r"\s*(?:- +)?([A-Za-z_][\w-]*):(?!//)(\S.*)")
_QUOTED = re.compile(r"""(?:.*?[:-])?\s+(?P<quote>["'])""")
_RESERVED = re.compile(r"\s*(?:- +)*(?:[\w.-]+: +)?([@`%*&!|>])")


class YamlHint(NamedTuple):
    """Explains a syntax error. `line` is 1-based."""

    line: int
    message: str


def explain_yaml_error(text: str, error: yaml.MarkedYAMLError) -> YamlHint | None:
    """Guess the cause of a parser error. Return None if the error has no position."""
    mark = error.problem_mark or error.context_mark
    if mark is None:
        return None
    lines = text.split("\n")
    pos = _ErrorPosition(lines, min(mark.line, len(lines) - 1), mark.column)
    start_line = error.context_mark.line + 1 if error.context_mark else 0
    for detect in (
        _detect_bad_character,
        _detect_merge_conflict,
        _detect_bad_quote,
        _detect_bad_bracket,
        _detect_reserved_character,
        _detect_bad_indent,
        _detect_bad_colon,
        _detect_mixed_list,
    ):
        if hint := detect(pos, f"{error.context or ''}: {error.problem or ''}", start_line):
            return hint
    return YamlHint(pos.number + 1, f"invalid YAML: {error.problem}")


def format_source_excerpt(text: str, line: int) -> str:
    """Format the line and the one before it for display below an error message."""
    lines = text.split("\n")
    excerpt = [(number, lines[number - 1]) for number in (line - 1, line) if 0 < number <= len(lines)]
    return "\n".join(
        f"{number:>5} | {content[:_MAX_EXCERPT_WIDTH]}".rstrip() for number, content in excerpt if content.strip()
    )


class _ErrorPosition:
    def __init__(self, lines: list[str], number: int, column: int) -> None:
        self.lines, self.number, self.column = lines, number, column
        self.line = lines[number]
        above = (n for n in range(number - 1, -1, -1) if lines[n].strip() and not lines[n].lstrip().startswith("#"))
        self.previous_number = next(above, -1)  # index of the last line above that is not blank or a comment
        self.previous_line = lines[self.previous_number] if self.previous_number >= 0 else ""


def _detect_bad_character(pos: _ErrorPosition, problem: str, start_line: int) -> YamlHint | None:
    """Detect tabs, no-break spaces, Markdown fences and unknown escapes."""
    if "\t" in pos.line[: _indentation(pos.line)]:
        return YamlHint(pos.number + 1, "indent with spaces, not tabs")
    for number in (pos.previous_number, pos.number):
        if number >= 0 and "\u00a0" in pos.lines[number]:
            return YamlHint(number + 1, "the line contains a non-breaking space: replace it with a regular space")
    if pos.line.startswith("```"):
        return YamlHint(pos.number + 1, "remove the Markdown code fence (```)")
    if "unknown escape" in problem:
        return YamlHint(
            pos.number + 1,
            "unknown escape sequence in a double-quoted string: use single quotes, or write \\\\ for a backslash",
        )
    return None


def _detect_merge_conflict(pos: _ErrorPosition, problem: str, start_line: int) -> YamlHint | None:
    markers = (number for number, line in enumerate(pos.lines, 1) if line.startswith("<<<<<<< "))
    return next(
        (
            YamlHint(number, "unresolved git merge conflict: keep one side and remove the conflict markers")
            for number in markers
        ),
        None,
    )


def _detect_bad_quote(pos: _ErrorPosition, problem: str, start_line: int) -> YamlHint | None:
    """Detect quoting errors. An unclosed quote swallows the following lines up to the next quote."""
    if "quoted scalar" in problem:
        return YamlHint(start_line, "unterminated quote")
    for number in range(pos.number - 1, -1, -1):
        match = _QUOTED.match(pos.lines[number])
        if match and pos.lines[number].count(match["quote"]) == 1:
            return YamlHint(number + 1, "unterminated quote")
    if (match := _QUOTED.match(pos.line)) and match.end() <= pos.column:
        return YamlHint(pos.number + 1, "unexpected text after the closing quote: quote the whole value or none of it")
    return None


def _detect_bad_bracket(pos: _ErrorPosition, problem: str, start_line: int) -> YamlHint | None:
    if "expected ',' or" in problem:
        return YamlHint(start_line, f"missing comma or closing {problem[-2]}")
    if "flow node" in problem:
        return YamlHint((pos.number if pos.line else pos.previous_number) + 1, "unclosed [ or {, or an extra comma")
    return None


def _detect_reserved_character(pos: _ErrorPosition, problem: str, start_line: int) -> YamlHint | None:
    if (match := _RESERVED.match(pos.line)) and match.end() >= pos.column:
        return YamlHint(pos.number + 1, f"a value that starts with {match[1]} must be quoted")
    return None


def _detect_bad_indent(pos: _ErrorPosition, problem: str, start_line: int) -> YamlHint | None:
    """Detect a line that is indented under a key that already has a value, or between two levels."""
    indent, above = _indentation(pos.line), _indentation(pos.previous_line)
    if (
        indent > above
        and _KEY.match(pos.line)
        and (key := _KEY.match(pos.previous_line))
        and pos.previous_line[key.end() :].strip()
    ):
        return _indent_hint(pos, indent, pos.previous_number)
    levels, number = list[int](), pos.previous_number
    while number >= 0 and _indentation(pos.lines[number]) > indent:
        levels.append(number)
        number = _ErrorPosition(pos.lines, number, 0).previous_number
    if not levels or (number >= 0 and _indentation(pos.lines[number]) == indent):
        return None
    nearest = min(levels, key=lambda number: _indentation(pos.lines[number]))
    return _indent_hint(pos, indent, nearest)


def _indent_hint(pos: _ErrorPosition, indent: int, other: int) -> YamlHint:
    spaces = "1 space" if indent == 1 else f"{indent} spaces"
    return YamlHint(
        pos.number + 1,
        f"inconsistent indentation: this line has {spaces}, but line {other + 1} has {_indentation(pos.lines[other])}",
    )


def _detect_bad_colon(pos: _ErrorPosition, problem: str, start_line: int) -> YamlHint | None:
    if "mapping values" not in problem and "could not find expected ':'" not in problem:
        return None
    if (key := _KEY.match(pos.line)) and key.end() <= pos.column:
        return YamlHint(pos.number + 1, "a value that contains ': ' must be quoted")
    if match := _NO_SPACE_AFTER_COLON.match(pos.previous_line):
        return YamlHint(pos.previous_number + 1, f"missing space after the colon: use '{match[1]}: {match[2]}'")
    if pos.previous_line and not _KEY.match(pos.previous_line):
        return YamlHint(pos.previous_number + 1, f"missing colon: use '{_with_colon(pos)}'")
    return None


def _with_colon(pos: _ErrorPosition) -> str:
    key, _, value = pos.previous_line.strip().partition(" ")
    return f"{key}: {value}".strip()


def _detect_mixed_list(pos: _ErrorPosition, problem: str, start_line: int) -> YamlHint | None:
    if pos.line.lstrip().startswith("- ") != pos.previous_line.lstrip().startswith("- "):
        return YamlHint(
            pos.number + 1,
            f"list items are mixed with mapping keys: start both this line and line {pos.previous_number + 1} with a dash, or neither",
        )
    return None


def _indentation(line: str) -> int:
    return len(line) - len(line.lstrip())
