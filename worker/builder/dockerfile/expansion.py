"""Expands quotes, escapes and variables: `$x`, `${x:-word}`, `${x#pattern}`, `${x/pattern/word}`. Does no I/O.

This applies to instructions that the builder interprets; RUN lines are left to the shell. The size of expansions is limited. Otherwise
a few variables, each holding ten copies of the previous variable, could exhaust memory.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from common.errors import InvalidArgument
from common.limits import MAX_EXPANSION, MAX_TOTAL_EXPANSION
from common.text.regexes import compile_regex

_VARIABLE_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*|[0-9]+|[@*#?!$-]")


def expand_word(text: str, variables: Mapping[str, str], escape: str = "\\") -> str:
    """Expand one word: remove quotes and escapes and substitute variables. Raises InvalidArgument."""
    return "".join(piece for piece, _ in _Lexer(text, variables, escape).read_tokens())


def expand_words(text: str, variables: Mapping[str, str], escape: str = "\\") -> list[str]:
    """Expand the text and split it on whitespace. An unquoted variable may yield several words."""
    words, word, in_word = [], "", False
    for piece, quoted in _Lexer(text, variables, escape).read_tokens():
        if quoted:
            word, in_word = word + piece, True
            continue
        for char in piece:
            if not char.isspace():
                word, in_word = word + char, True
            elif in_word:
                words.append(word)
                word, in_word = "", False
    return [*words, word] if in_word else words


def expand_heredoc(text: str, variables: Mapping[str, str], escape: str = "\\") -> str:
    """Expand variables and escapes in a heredoc body, treating quotes as literal characters."""
    return "".join(piece for piece, _ in _Lexer(text, variables, escape, quotes=False).read_tokens())


class VariableExpander:
    """Expands the words of one stage, or of the global ARGs, and limits their total size."""

    def __init__(self, escape: str) -> None:
        self.escape = escape
        self._expanded_length = 0

    def expand(self, text: str, variables: Mapping[str, str]) -> str:
        result = expand_word(text, variables, self.escape)
        self._expanded_length += len(result)
        if self._expanded_length > MAX_TOTAL_EXPANSION:
            raise InvalidArgument(f"variable expansion exceeds the total limit of {MAX_TOTAL_EXPANSION >> 20} MB")
        return result


class _Lexer:
    def __init__(self, text: str, variables: Mapping[str, str], escape: str, *, quotes: bool = True) -> None:
        self._text = text
        self._position = 0
        self._variables = variables
        self._escape = escape
        self._quotes = "'\"" if quotes else ""
        self._substituted_length = 0  # characters

    def _count_substitution(self, value: str) -> str:
        self._substituted_length += len(value)
        if self._substituted_length > MAX_EXPANSION:
            start = self._text if len(self._text) <= 40 else f"{self._text[:40]}…"
            raise InvalidArgument(f"variable expansion of {start!r} exceeds the limit of {MAX_EXPANSION >> 20} MB")
        return value

    def read_tokens(self, stop: str = "") -> list[tuple[str, bool]]:
        """Return (text, is_quoted) pairs up to an unquoted `stop`, which is consumed."""
        tokens: list[tuple[str, bool]] = []
        while self._position < len(self._text):
            char = self._next_char()
            if char == stop:
                return tokens
            if char in self._quotes:
                tokens.append((self._read_single_quoted() if char == "'" else self._read_double_quoted(), True))
            elif char == "$":
                tokens.append((self._read_variable(), False))
            elif char == self._escape:
                tokens += [(self._next_char(), True)] if self._position < len(self._text) else []
            else:
                tokens.append((char, False))
        if stop:
            raise InvalidArgument(f"unexpected end of {self._text!r}: missing closing {stop!r}")
        return tokens

    def _next_char(self) -> str:
        self._position += 1
        return self._text[self._position - 1]

    def _peek(self) -> str:
        return self._text[self._position : self._position + 1]

    def _read_single_quoted(self) -> str:
        end = self._text.find("'", self._position)
        if end < 0:
            raise InvalidArgument(f"unexpected end of {self._text!r}: missing closing single quote")
        piece, self._position = self._text[self._position : end], end + 1
        return piece

    def _read_double_quoted(self) -> str:
        result = ""
        while self._position < len(self._text):
            char = self._next_char()
            if char == '"':
                return result
            if char == "$":
                result += self._read_variable()
            elif char == self._escape and self._peek() and self._peek() in f'"${self._escape}':
                result += self._next_char()
            else:
                result += char
        raise InvalidArgument(f"unexpected end of {self._text!r}: missing closing double quote")

    def _read_variable(self) -> str:
        braces = self._peek() == "{"
        match = _VARIABLE_NAME.match(self._text, self._position + braces)
        if not match:
            if braces:
                raise InvalidArgument(f"bad substitution in {self._text!r}: expected a variable name after '${{'")
            return "$"
        self._position = match.end()
        value = self._variables.get(match[0])
        return self._count_substitution(self._apply_modifier(match[0], value) if braces else value or "")

    def _apply_modifier(self, name: str, value: str | None) -> str:
        """Parse and apply the modifier that follows the name in "${name…}"."""
        if not self._peek():
            raise InvalidArgument(f"unexpected end of {self._text!r}: missing closing brace")
        operator = self._next_char()
        if operator == "}":
            return value or ""
        if operator == ":" and self._peek() and self._peek() in "-+?":
            value, operator = value or None, self._next_char()
        if operator in "-+?":
            return self._apply_default(name, operator, value)
        if operator in "#%":
            return self._apply_trim(operator, value or "")
        if operator == "/":
            return self._apply_replace(value or "")
        raise InvalidArgument(f"unsupported modifier ({operator}) in substitution of {name} in {self._text!r}")

    def _read_word(self, stop: str = "}") -> str:
        return "".join(piece for piece, _ in self.read_tokens(stop))

    def _apply_default(self, name: str, operator: str, value: str | None) -> str:
        word = self._read_word()
        if operator == "-":
            return word if value is None else value
        if operator == "+":
            return "" if value is None else word
        if value is None:
            raise InvalidArgument(f"{name}: {word or 'not allowed to be unset'}")
        return value

    def _apply_trim(self, operator: str, value: str) -> str:
        """Remove the shortest matching prefix ("#") or suffix ("%"), or the longest if the operator is doubled."""
        longest = self._peek() == operator
        if longest:
            self._next_char()
        pattern = _glob_to_regex(self._read_pattern("}"), self._escape, ".*" if longest else ".*?")
        if operator == "#":
            return _strip_prefix(pattern, value)
        return _strip_prefix(reversed(pattern), value[::-1])[::-1]

    def _apply_replace(self, value: str) -> str:
        replace_all = self._peek() == "/"
        if replace_all:
            self._next_char()
        pattern, replacement = _glob_to_regex(self._read_pattern("/"), self._escape, ".*"), self._read_word()
        if not pattern:
            return value
        expression = "(?s)" + "".join(pattern)
        # without ".*" there is no backtracking, and `re` is faster
        regex = compile_regex(expression) if ".*" in pattern else re.compile(expression)
        return str(regex.sub(lambda _: self._count_substitution(replacement), value, 0 if replace_all else 1))

    def _read_pattern(self, stop: str) -> str:
        """Read a pattern, substituting variables but keeping escapes for the glob."""
        pattern = ""
        while self._position < len(self._text):
            char = self._next_char()
            if char == stop:
                return pattern
            if char == "$":
                pattern += self._read_variable()
            elif char == self._escape and self._position < len(self._text):
                pattern += char + self._next_char()
            else:
                pattern += char
        raise InvalidArgument(f"unexpected end of {self._text!r}: missing closing {stop!r}")


def _strip_prefix(pattern: Iterable[str], value: str) -> str:
    match = compile_regex("(?s)" + "".join(pattern)).match(value)
    return value[match.end() :] if match else value


def _glob_to_regex(pattern: str, escape: str, star: str) -> list[str]:
    """Translate a glob into one regular expression per character."""
    parts, position = [], 0
    while position < len(pattern):
        char = pattern[position]
        position += 1
        if char == escape and position < len(pattern):
            parts.append(re.escape(pattern[position]))
            position += 1
        else:
            parts.append({"*": star, "?": "."}.get(char) or re.escape(char))
    return parts
