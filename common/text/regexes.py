"""Evaluates user-supplied regular expressions with RE2, which has the Go syntax that Docker accepts and never backtracks.

Large patterns applied to many strings can still be slow, so their size and CPU time are limited.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import Any

from common.errors import InvalidArgument

_METACHARACTERS = frozenset(r"\.+*?()|[]{}^$")
_MAX_LENGTH = 4096  # characters, for all patterns combined and for the searched part of a string
_MAX_LOG_PATTERN_LENGTH = 500  # characters; managers relay the pattern in a URL
_MAX_MEMORY = 1 << 20
_MAX_CPU_SECONDS = 0.5


class RegexSet:
    """Searches strings for any of several patterns. An invalid pattern matches nothing."""

    def __init__(self, patterns: Iterable[str]) -> None:
        patterns = set(patterns)
        special = {text for text in patterns if _METACHARACTERS.intersection(text)}
        self._literals = patterns - special
        self._regexes = _compile_set(special) if special else None
        self._cpu_seconds_left = _MAX_CPU_SECONDS

    def matches(self, text: str) -> bool:
        """Return whether any pattern is found in `text`. Raises InvalidArgument once the CPU time budget is spent."""
        started_at = time.thread_time()
        matched = any(literal in text for literal in self._literals)
        if not matched and self._regexes:
            matched = bool(self._regexes.Match(_bytes(text[:_MAX_LENGTH])))
        self._cpu_seconds_left -= time.thread_time() - started_at
        if self._cpu_seconds_left < 0:
            raise InvalidArgument("regular expression matching timed out: use simpler expressions")
        return matched


def check_regex(text: str) -> None:
    """Raise InvalidArgument if the pattern is invalid or too large."""
    RegexSet([text])
    compile_regex(text)


def compile_log_pattern(expression: str) -> Any:
    """Compile a pattern that searches bytes, and never matches across lines. Raises InvalidArgument."""
    if len(expression) > _MAX_LOG_PATTERN_LENGTH:
        raise InvalidArgument(f"the search pattern exceeds {_MAX_LOG_PATTERN_LENGTH} characters: use a shorter one")
    try:
        return compile_regex(_bytes(expression), never_nl=True, never_capture=True)
    except InvalidArgument as error:
        raise InvalidArgument(
            f"invalid search pattern: {error}. To match punctuation, put a backslash before it"
        ) from None


def compile_regex(expression: str | bytes, **options: bool) -> Any:
    """Compile a pattern to an object with the interface of re.Pattern. `options` are RE2's. Raises InvalidArgument."""
    import re2

    try:
        regex = re2.compile(expression, _options(**options))
    except re2.error as error:
        raise InvalidArgument(error.args[0].decode(errors="replace")) from None
    re2.purge()  # re2 would otherwise cache the last 128 patterns
    return regex


def _compile_set(expressions: Collection[str]) -> Any:
    import re2  # imported lazily: it uses 3 MB and most daemons never need it

    if sum(map(len, expressions)) > _MAX_LENGTH:
        raise InvalidArgument(
            f"regular expressions exceed {_MAX_LENGTH} characters in total: use fewer or shorter ones"
        )
    regex_set = re2.Set.SearchSet(_options())
    for text in expressions:
        with suppress(re2.error):
            regex_set.Add(_bytes(text))
    try:
        regex_set.Compile()
    except re2.error:
        raise InvalidArgument("the regular expressions are too large: use fewer or simpler ones") from None
    return regex_set


def _options(**flags: bool) -> Any:
    import re2

    options = re2.Options()
    options.max_mem = _MAX_MEMORY
    options.log_errors = False  # keeps user input out of the daemon's log
    for name, value in flags.items():
        setattr(options, name, value)
    return options


def _bytes(text: str) -> bytes:
    return text.encode(errors="replace")
