"""Splits a Dockerfile into logical lines, handling directives, comments, continuations and heredocs. Does no I/O.

The grammar is that of BuildKit's Dockerfile frontend. worker/builder/dockerfile/parse.py interprets the lines.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

import msgspec

from common.errors import InvalidArgument
from common.limits import MAX_DOCKERFILE_LINES

_DIRECTIVE = re.compile(r"#\s*([a-zA-Z][a-zA-Z0-9]*)\s*=\s*(.+?)\s*")
_HEREDOC = re.compile(r"(\d*)<<(-?)\s*([^<]*)")
_HEREDOC_OPERATOR = re.compile(r"\d*<<-?")
_HEREDOC_KEYWORDS = ("RUN", "COPY", "ADD")


class Heredoc(msgspec.Struct, frozen=True):
    """A heredoc. `expand` is set if the delimiter is unquoted. `data` is the raw body; `content` has tabs stripped for "<<-"."""

    name: str
    data: str
    expand: bool = True
    chomp: bool = False

    @property
    def content(self) -> str:
        return re.sub(r"(?m)^\t+", "", self.data) if self.chomp else self.data


class DockerfileLine(msgspec.Struct, frozen=True, kw_only=True):
    """One instruction, as its uppercase keyword and the remaining text. `number` is its first line, 1-based."""

    keyword: str
    rest: str
    number: int
    heredocs: tuple[Heredoc, ...] = ()

    @property
    def text(self) -> str:
        return f"{self.keyword} {self.rest}".strip()


class ParserDirectives(msgspec.Struct, frozen=True, kw_only=True):
    syntax: str = ""
    escape: str = "\\"
    check: str = ""


def dockerfile_parse_error(number: int, message: str) -> InvalidArgument:
    return InvalidArgument(f"dockerfile parse error on line {number}: {message}")


def split_dockerfile_lines(text: str) -> tuple[ParserDirectives, list[DockerfileLine]]:
    """Return the parser directives and the logical lines. Raises InvalidArgument naming the line."""
    lines = text.replace("\r\n", "\n").split("\n")  # `commit --change` and ONBUILD triggers come from no file
    if len(lines) > MAX_DOCKERFILE_LINES:
        raise InvalidArgument(f"the Dockerfile has more than {MAX_DOCKERFILE_LINES} lines")
    directives = _parse_directives(lines)
    return directives, list(_logical_lines(lines, directives.escape))


def _parse_directives(lines: Sequence[str]) -> ParserDirectives:
    values: dict[str, str] = {}
    for number, line in enumerate(lines, 1):
        match = _DIRECTIVE.fullmatch(line.strip())
        name = match[1].lower() if match else ""
        if match is None or name not in ParserDirectives.__struct_fields__:
            break
        if name in values:
            raise dockerfile_parse_error(number, f"only one {name} parser directive can be used")
        values[name] = match[2]
    if values.get("escape", "\\") not in ("\\", "`"):
        raise InvalidArgument(f"invalid escape token {values['escape']!r}: must be a backslash or a backtick")
    return ParserDirectives(**values)


def _logical_lines(lines: Sequence[str], escape: str) -> Iterator[DockerfileLine]:
    token = re.escape(escape)
    continued = re.compile(rf"(?s)(?:(.*[^{token}])|){token}[ \t]*")
    position = 0
    while position < len(lines):
        first = position + 1
        text = _strip_comment(lines[position]).lstrip()
        position += 1
        while text and (match := continued.fullmatch(text)):
            text = match[1] or ""
            continuation, position = _next_continuation(lines, position)
            if continuation is None:
                break
            text += continuation
            if not text:
                break
        if text.strip():
            line, position = _read_heredocs(_split_keyword(text.strip(), first), lines, position, escape)
            yield line


def _next_continuation(lines: Sequence[str], position: int) -> tuple[str | None, int]:
    """Return the next continuation line (None at the end) and the new position, skipping comments and blank lines."""
    while position < len(lines):
        text = _strip_comment(lines[position])
        position += 1
        if text.strip():
            return text, position
    return None, position


def _strip_comment(line: str) -> str:
    return "" if line.lstrip().startswith("#") else line


def _split_keyword(text: str, number: int) -> DockerfileLine:
    parts = text.split(None, 1)
    return DockerfileLine(keyword=parts[0].upper(), rest=parts[1].strip() if len(parts) > 1 else "", number=number)


def _read_heredocs(
    line: DockerfileLine, lines: Sequence[str], position: int, escape: str
) -> tuple[DockerfileLine, int]:
    heredocs = []
    for word, heredoc in _heredoc_markers(line, escape):
        end = _find_delimiter(heredoc, lines, position)
        if end is not None:
            data = "".join(f"{text}\n" for text in lines[position:end])
            heredocs.append(msgspec.structs.replace(heredoc, data=data))
            position = end + 1
        elif not _HEREDOC_OPERATOR.fullmatch(word.split()[0]):  # with a space, it can be a shift: $((1 << 4))
            raise dockerfile_parse_error(
                line.number, f"unterminated heredoc: missing closing delimiter {heredoc.name!r}"
            )
    return msgspec.structs.replace(line, heredocs=tuple(heredocs)), position


def _find_delimiter(heredoc: Heredoc, lines: Sequence[str], start: int) -> int | None:
    indentation = "\t" if heredoc.chomp else ""
    return next((index for index in range(start, len(lines)) if lines[index].lstrip(indentation) == heredoc.name), None)


def _heredoc_markers(line: DockerfileLine, escape: str) -> Iterator[tuple[str, Heredoc]]:
    keyword, rest = line.keyword, line.rest
    if keyword == "ONBUILD":
        parts = rest.split(None, 1)
        keyword, rest = parts[0].upper() if parts else "", parts[1] if len(parts) > 1 else ""
    if keyword in _HEREDOC_KEYWORDS and "<<" in rest and not rest.startswith("["):
        for word in join_heredoc_markers(split_words(rest, escape)):
            if heredoc := parse_heredoc_marker(word):
                yield word, heredoc


def join_heredoc_markers(words: Sequence[str]) -> list[str]:
    """Join each lone "<<" with the delimiter that follows it."""
    joined: list[str] = []
    for word in words:
        if joined and _HEREDOC_OPERATOR.fullmatch(joined[-1]):
            joined[-1] += f" {word}"
        else:
            joined.append(word)
    return joined


def parse_heredoc_marker(word: str) -> Heredoc | None:
    """Return the heredoc that a word such as <<-"EOF" opens, or None."""
    match = _HEREDOC.fullmatch(word)
    if match is None or not match[3]:
        return None
    name = re.sub(r"\\(.)|[\"']", lambda part: part[1] or "", match[3])
    if not name:
        return None
    return Heredoc(name, "", expand=name == match[3], chomp=match[2] == "-")


def split_words(text: str, escape: str) -> list[str]:
    """Split on whitespace, preserving quotes and escapes."""
    words: list[str] = []
    word, quote, position = "", "", 0
    in_word = False
    while position < len(text):
        char = text[position]
        position += 1
        if char == escape and quote != "'" and position < len(text):
            word += char + text[position]
            position, in_word = position + 1, True
        elif quote:
            word += char
            quote = "" if char == quote else quote
        elif char.isspace():
            if in_word:
                words.append(word)
            word, in_word = "", False
        else:
            word, in_word = word + char, True
            quote = char if char in "\"'" else ""
    return [*words, word] if in_word else words
