"""Parses a router rule, such as Host(`a.example`) && (PathPrefix(`/api`) || Path(`/login`)), into the hosts and paths it matches.

Traefik 2 allows several values per matcher, and Traefik 3 only one. Routes cannot express other matchers, such as headers,
methods and regular expressions.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

_TOKENS = re.compile(r"""\s*(&&|\|\||[!(),]|`[^`]*`|"[^"]*"|\w+)""")
_ANY_HOST = re.compile(r"\^?\.[*+]\$?|\{\w+:\.[*+]\}")  # in the syntax of Traefik 3 or 2
_MAX_COMBINATIONS = 100  # per rule


class HostPathMatch(NamedTuple):
    """Matches requests like the WebRoute fields of the same names. An empty host stands for any host."""

    host: str
    path: str = ""
    exact: bool = False
    string_prefix: bool = False

    def covers(self, other: HostPathMatch) -> bool:
        """Return whether this matches every request that `other` matches."""
        if self.host not in ("", other.host):
            return False
        if self.exact:
            return other.exact and other.path == self.path
        if self.string_prefix:
            return other.path.startswith(self.path)
        return other.path.startswith(f"{self.path}/") or (other.path == self.path and not other.string_prefix)


class TraefikRuleMatcher(NamedTuple):
    name: str
    value: str

    def __str__(self) -> str:
        return f"{self.name}(`{self.value}`)"


Conjunction = tuple[TraefikRuleMatcher, ...]  # one alternative of a rule; all of its matchers must match


def parse_traefik_rule(rule: str) -> list[HostPathMatch]:
    """Return the hosts and paths that a rule matches.

    Raises ValueError if any part is unsupported, because dropping that part could admit requests that the rule excludes.
    """
    alternatives = _RuleParser(rule).parse()
    return list(dict.fromkeys(match for matchers in alternatives for match in _resolve_conjunction(matchers)))


def possible_rule_matches(rule: str) -> list[HostPathMatch]:
    """Return hosts and paths that cover every request the rule could match.

    Negations and unsupported matchers are assumed to match, and so is a rule that cannot be parsed.
    """
    try:
        alternatives = _RuleParser(rule, ignore_negations=True).parse()
    except (ValueError, RecursionError):
        return [HostPathMatch("")]
    return [match for matchers in alternatives for match in _resolve_conjunction((*filter(_is_supported, matchers),))]


class _RuleParser:
    def __init__(self, rule: str, *, ignore_negations: bool = False) -> None:
        self._tokens = [*_tokenize(rule)]
        self._ignore_negations = ignore_negations

    def parse(self) -> list[Conjunction]:
        alternatives = self._parse_or()
        if self._tokens:
            raise ValueError(f"unexpected {self._tokens[0]!r} in the rule")
        return alternatives

    def _parse_or(self) -> list[Conjunction]:
        alternatives = self._parse_and()
        while self._accept("||"):
            alternatives = [*alternatives, *self._parse_and()]
        return alternatives

    def _parse_and(self) -> list[Conjunction]:
        left = self._parse_term()
        while self._accept("&&"):
            right = self._parse_term()
            if len(left) * len(right) > _MAX_COMBINATIONS:
                raise ValueError(f"the rule has more than {_MAX_COMBINATIONS} combinations")
            left = [(*a, *b) for a in left for b in right]
        return left

    def _parse_term(self) -> list[Conjunction]:
        if self._ignore_negations and self._accept("!"):
            self._parse_term()
            return [()]
        if self._accept("("):
            alternatives = self._parse_or()
            self._expect(")")
            return alternatives
        name = self._next()
        if not name.isalnum():
            raise ValueError(f"{name!r} is not supported in the rule")
        self._expect("(")
        values = [self._next()]
        while self._accept(","):
            values.append(self._next())
        self._expect(")")
        return [(TraefikRuleMatcher(name, value[1:-1]),) for value in values]

    def _next(self) -> str:
        if not self._tokens:
            raise ValueError("unexpected end of the rule")
        return self._tokens.pop(0)

    def _accept(self, token: str) -> bool:
        matched = self._tokens[:1] == [token]
        if matched:
            self._tokens.pop(0)
        return matched

    def _expect(self, token: str) -> None:
        if not self._accept(token):
            raise ValueError(f"missing {token!r} in the rule")


def _tokenize(rule: str) -> Iterator[str]:
    offset, rule = 0, rule.strip()
    while offset < len(rule):
        match = _TOKENS.match(rule, offset)
        if match is None:
            raise ValueError(f"invalid rule syntax at {rule[offset:]!r}")
        yield match[1]
        offset = match.end()


def _resolve_conjunction(matchers: Conjunction) -> Iterator[HostPathMatch]:
    """Yield the host and path that satisfy all matchers, or nothing if they contradict each other."""
    for matcher in matchers:
        if not _is_supported(matcher):
            raise ValueError(f"{matcher} is not supported")
    hosts = {matcher.value.lower() for matcher in matchers if matcher.name.lower() == "host"} or {""}
    prefixes = [matcher.value for matcher in matchers if matcher.name.lower() == "pathprefix"]
    paths = {matcher.value for matcher in matchers if matcher.name.lower() == "path"}
    path = max(paths or prefixes, key=len, default="/")
    if len(hosts) > 1 or len(paths) > 1 or not all(map(path.startswith, prefixes)):
        return
    if paths:
        yield HostPathMatch(hosts.pop(), path, exact=True)
    else:
        yield HostPathMatch(hosts.pop(), path.rstrip("/"), string_prefix=not path.endswith("/"))


def _is_supported(matcher: TraefikRuleMatcher) -> bool:
    name = matcher.name.lower()
    if name == "hostregexp":
        return bool(_ANY_HOST.fullmatch(matcher.value))
    if name == "host":
        return bool(matcher.value) and "{" not in matcher.value
    return name in ("pathprefix", "path") and matcher.value.startswith("/") and "{" not in matcher.value
