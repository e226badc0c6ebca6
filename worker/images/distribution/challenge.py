"""Parses the WWW-Authenticate headers that registries send (RFC 9110, 11.6.1)."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

_SCHEME = re.compile(r"[\s,]*([A-Za-z][\w-]*)(?:\s+|$)(?!=)")
_FIELD = re.compile(r'[\s,]*(\w+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^\s,"]+))')


class AuthChallenge(NamedTuple):
    """Represents one authentication challenge. `scheme` is lowercase."""

    scheme: str
    fields: Mapping[str, str]


def parse_auth_challenges(headers: Sequence[str]) -> list[AuthChallenge]:
    """Return all challenges in order. Parsing of a header stops at the first malformed part."""
    challenges = []
    for text in headers:
        position = 0
        while scheme := _SCHEME.match(text, position):
            position = scheme.end()
            fields = {}
            while field := _FIELD.match(text, position):
                position = field.end()
                value = field[3] if field[2] is None else re.sub(r"\\(.)", r"\1", field[2])
                fields[field[1].lower()] = value
            challenges.append(AuthChallenge(scheme[1].lower(), fields))
    return challenges


def choose_auth_challenge(challenges: Sequence[AuthChallenge]) -> AuthChallenge | None:
    for scheme in ("bearer", "basic"):
        for challenge in challenges:
            if challenge.scheme == scheme and (scheme == "basic" or "realm" in challenge.fields):
                return challenge
    return None
