"""Matches paths against .dockerignore patterns with Docker's semantics. It performs no I/O.

The last pattern that matches a path or one of its parent directories wins. A leading "!" includes the path again.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Collection, Iterable, Sequence

from common.errors import InvalidArgument
from common.fs.textfiles import decode_text

_MAX_REGEX_MEMORY = 64 << 20  # enough for thousands of patterns


def decode_dockerignore(data: bytes) -> str:
    """Decode the file. Invalid UTF-8 is kept, and parse_dockerignore() rejects it outside comments. Raises InvalidArgument."""
    try:
        return decode_text(data, "surrogateescape")
    except ValueError as error:
        raise InvalidArgument(f"cannot read .dockerignore: {error}") from None


def parse_dockerignore(text: str) -> tuple[str, ...]:
    """Return the patterns without comments, blank lines and leading slashes. Raises InvalidArgument for invalid UTF-8 or a lone `!`."""
    patterns = [normalize_ignore_pattern(line) for line in text.split("\n") if not line.startswith("#")]
    for pattern in patterns:
        if not pattern.isascii() and not _is_valid_utf8(pattern):
            raise InvalidArgument(
                f".dockerignore pattern {pattern!a} is not valid UTF-8: save the file as UTF-8, or replace the character with ?"
            )
    return tuple(pattern for pattern in patterns if pattern)


def _is_valid_utf8(pattern: str) -> bool:
    try:
        pattern.encode()
    except UnicodeEncodeError:
        return False
    return True


def normalize_ignore_pattern(line: str) -> str:
    """Return a pattern in the form that IgnoreMatcher needs, without "./" or outer slashes. Raises InvalidArgument."""
    pattern = line.strip()
    inverted = pattern.startswith("!")
    pattern = pattern.removeprefix("!").strip()
    if not pattern and inverted:
        raise InvalidArgument(".dockerignore has a '!' without a pattern")
    if not pattern:
        return ""
    pattern = posixpath.normpath(pattern)
    pattern = pattern.lstrip("/") or "/"
    return f"!{pattern}" if inverted else pattern


class IgnoreMatcher:
    """Decides which paths are excluded. Raises InvalidArgument for an invalid pattern."""

    def __init__(self, patterns: Iterable[str]) -> None:
        self._rules = tuple(patterns)
        self._matching_rules = compile_ignore_patterns([rule.removeprefix("!") for rule in self._rules])
        self._last_directory = ("", -1)  # cached, since paths mostly arrive grouped by directory

    def excludes(self, path: str) -> bool:
        """Return whether a slash-separated path relative to the context is excluded."""
        last = self._last_matching_rule(path)
        return last >= 0 and not self._rules[last].startswith("!")

    def _last_matching_rule(self, path: str) -> int:
        """Return the index of the last rule that matches the path or a parent directory, or -1."""
        parent = path.rpartition("/")[0]
        if parent and parent != self._last_directory[0]:
            self._last_directory = (parent, self._last_matching_rule(parent))
        return max([self._last_directory[1] if parent else -1, *self._matching_rules(path)])

    def may_include_below(self, directory: str) -> bool:
        """Return whether a "!" rule could match inside an excluded directory. If not, the directory can be skipped."""
        return any(_may_match_below(rule[1:], directory) for rule in self._rules if rule.startswith("!"))


def _may_match_below(pattern: str, directory: str) -> bool:
    for segment, part in zip(pattern.split("/"), directory.split("/"), strict=False):
        if segment != part:
            return bool(set("*?[\\") & set(segment))
    return True


def compile_ignore_patterns(patterns: Collection[str]) -> Callable[[str], Sequence[int]]:
    """Return a function that gives the indexes of the patterns matching a whole path. Raises InvalidArgument for an invalid pattern."""
    if not patterns:
        return lambda _: ()
    import re2  # imported lazily: most processes never need it

    options = re2.Options()
    options.max_mem, options.log_errors = _MAX_REGEX_MEMORY, False
    regex_set = re2.Set.FullMatchSet(options)
    for pattern in patterns:
        try:
            regex_set.Add(f"(?s){_glob_to_regex(pattern)}")
        except re2.error:
            raise InvalidArgument(f"invalid pattern {pattern!r}") from None
    try:
        regex_set.Compile()
    except re2.error:
        raise InvalidArgument("the file patterns are too large: use fewer or shorter patterns") from None
    return lambda path: regex_set.Match(path.encode(errors="surrogatepass")) or ()


def _glob_to_regex(pattern: str) -> str:
    """Convert a Go filepath.Match pattern, plus `**` for any number of directories, to a regex. Raises InvalidArgument."""
    regex, position = "", 0
    while position < len(pattern):
        char = pattern[position]
        position += 1
        if char == "*" and pattern[position : position + 1] == "*":
            position += 1
            if pattern[position : position + 1] == "/":
                position += 1
            regex += ".*" if position >= len(pattern) else "(?:.*/)?"
        elif char == "*":
            regex += "[^/]*"
        elif char == "?":
            regex += "[^/]"
        elif char == "[":
            if (end := pattern.find("]", position + 1)) < 0:
                raise InvalidArgument(f"invalid pattern {pattern!r}: missing closing ]")
            regex += f"[{_character_class(pattern[position:end])}]"
            position = end + 1
        elif char == "\\" and position < len(pattern):
            regex += re.escape(pattern[position])
            position += 1
        else:
            regex += re.escape(char)
    return regex


def _character_class(text: str) -> str:
    inverted, text = text.startswith("^"), text.removeprefix("^")
    return "^" * inverted + text.replace("[", "\\[").replace("^", "\\^")
