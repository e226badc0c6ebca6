"""A router's rule → the places that it leads to: Host(`a.example`) && (PathPrefix(`/api`) || Path(`/login`)).

Version 2 has several values in one matcher, version 3 one. What else they match by (headers, methods, expressions) has no place in a
web address.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

_TOKENS = re.compile(r"""\s*(&&|\|\||[!(),]|`[^`]*`|"[^"]*"|\w+)""")
_MOST = 100  # places of one rule


class Place(NamedTuple):
    """`exact`: this path alone, not those below it."""

    host: str
    path: str = ""
    exact: bool = False


class Matcher(NamedTuple):
    name: str
    value: str

    def __str__(self) -> str:
        return f"{self.name}(`{self.value}`)"


All = tuple[Matcher, ...]  # one way to fulfil a rule


def places(rule: str) -> list[Place]:
    """Raises ValueError for what cannot be said by hosts and paths: nothing of the rule holds then, as the rest may be for others."""
    ways = _Reader(rule).read()
    return list(dict.fromkeys(place for way in ways for place in _place(way)))


def find_possible_places(rule: str) -> list[Place]:
    """Return places that cover every request the rule could match. An empty host stands for any host.

    Negations and unsupported matchers are assumed to match, and so is a rule that cannot be parsed.
    """
    try:
        alternatives = _Reader(rule, ignore_negations=True).read()
    except (ValueError, RecursionError):
        return [Place("")]
    found: list[Place] = []
    for alternative in alternatives:
        matchers = tuple(filter(_is_supported, alternative))
        has_host = any(matcher.name.lower() == "host" for matcher in matchers)
        found += _place(matchers if has_host else (*matchers, Matcher("host", "")))
    return found


class _Reader:
    def __init__(self, rule: str, *, ignore_negations: bool = False) -> None:
        self._words = [*_words(rule)]
        self._ignore_negations = ignore_negations

    def read(self) -> list[All]:
        found = self._either()
        if self._words:
            raise ValueError(f"{self._words[0]!r} is not expected there")
        return found

    def _either(self) -> list[All]:
        found = self._both()
        while self._took("||"):
            found = [*found, *self._both()]
        return found

    def _both(self) -> list[All]:
        found = self._one()
        while self._took("&&"):
            more = self._one()
            if len(found) * len(more) > _MOST:
                raise ValueError(f"it has more than {_MOST} combinations")
            found = [(*one, *other) for one in found for other in more]
        return found

    def _one(self) -> list[All]:
        if self._ignore_negations and self._took("!"):
            self._one()
            return [()]
        if self._took("("):
            found = self._either()
            self._need(")")
            return found
        name = self._next()
        if not name.isalnum():
            raise ValueError(f"{name!r} is not understood")
        self._need("(")
        values = [self._next()]
        while self._took(","):
            values.append(self._next())
        self._need(")")
        return [(Matcher(name, value[1:-1]),) for value in values]

    def _next(self) -> str:
        if not self._words:
            raise ValueError("it ends too early")
        return self._words.pop(0)

    def _took(self, word: str) -> bool:
        found = self._words[:1] == [word]
        if found:
            self._words.pop(0)
        return found

    def _need(self, word: str) -> None:
        if not self._took(word):
            raise ValueError(f"{word!r} is missing")


def _words(rule: str) -> Iterator[str]:
    at, rule = 0, rule.strip()
    while at < len(rule):
        found = _TOKENS.match(rule, at)
        if found is None:
            raise ValueError(f"{rule[at:]!r} is not understood")
        yield found[1]
        at = found.end()


def _place(way: All) -> Iterator[Place]:
    """None where no request fulfils all of it."""
    for matcher in way:
        if not _is_supported(matcher):
            raise ValueError(f"{matcher} is not understood")
    hosts = {matcher.value.lower() for matcher in way if matcher.name.lower() == "host"}
    if not hosts:
        raise ValueError("it names no host")
    prefixes = [_bare(matcher.value) for matcher in way if matcher.name.lower() == "pathprefix"]
    paths = {_bare(matcher.value) for matcher in way if matcher.name.lower() == "path"}
    longest = max((*prefixes, *paths), key=len, default="")
    if len(hosts) == 1 and len(paths) < 2 and all(f"{longest}/".startswith(f"{path}/") for path in (*prefixes, *paths)):
        yield Place(hosts.pop(), longest, bool(paths))


def _is_supported(matcher: Matcher) -> bool:
    return matcher.name.lower() in ("host", "pathprefix", "path") and "{" not in matcher.value


def _bare(path: str) -> str:
    return path.rstrip("/")
