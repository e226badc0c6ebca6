"""Splits a template into literal text and actions, and actions into tokens."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import NamedTuple

from common.template.rules import TemplateError, TemplateRules

_TOKEN = re.compile(
    r"""(?P<space>\s+)
      | (?P<string>"(?:[^"\\\n]++|\\.)*+")
      | (?P<raw>`[^`]*`)
      | (?P<char>'(?:[^'\\\n]++|\\.)++')
      | (?P<number>[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d+)?(?![\w.]))
      | (?P<assign>:=|=)
      | (?P<mark>[|(),])
      | (?P<variable>\$\w*)
      | (?P<field>\.\w+)
      | (?P<dot>\.)
      | (?P<word>\w+)""",
    re.VERBOSE,
)

_ACTION_STEPS = 3  # steps charged per action, in addition to its tokens
_COMMENT = re.compile(r"\s*/\*.*?\*/\s*(-)?\}\}", re.DOTALL)
_CLOSING = re.compile(r"(\s+-)?\}\}")


class TemplateToken(NamedTuple):
    """Holds a token. `spaced` means that whitespace precedes it, which distinguishes the arguments `.A .B` from the path `.A.B`."""

    kind: str
    text: str
    spaced: bool = False


def tokenize_template(text: str, rules: TemplateRules) -> Iterator[tuple[str, list[TemplateToken] | None]]:
    """Yield each literal with the tokens of the action after it, or None for the last. `{{-` and `-}}` trim adjacent whitespace."""
    position, trim = 0, False
    while True:
        start = text.find("{{", position)
        literal = text[position : start if start >= 0 else len(text)]
        literal = literal.lstrip() if trim else literal
        if start < 0:
            yield literal, None
            return
        trim_left = text.startswith("-", start + 2) and text[start + 3 : start + 4].isspace()
        tokens, position, trim = _tokenize_action(text, start + (3 if trim_left else 2), rules)
        rules.charge_budget(count=_ACTION_STEPS)
        yield literal.rstrip() if trim_left else literal, tokens


def _tokenize_action(text: str, position: int, rules: TemplateRules) -> tuple[list[TemplateToken], int, bool]:
    """Return an action's tokens, the position after its closing braces, and whether they trim the following text."""
    comment = _COMMENT.match(text, position)
    if comment:
        return [], comment.end(), bool(comment[1])
    tokens: list[TemplateToken] = []
    spaced = True
    while True:
        closing = _CLOSING.match(text, position)
        if closing:
            return tokens, closing.end(), bool(closing[1])
        match = _TOKEN.match(text, position)
        if match is None:
            rest = text[position : position + 20]
            raise TemplateError(f"unexpected {rest!r} in an action" if rest else "unclosed action: missing '}}'")
        position = match.end()
        rules.charge_budget()
        if match.lastgroup == "space":
            spaced = True
            continue
        tokens.append(TemplateToken(match.lastgroup or "", match[0], spaced))
        spaced = False


def unquote(token: TemplateToken) -> str:
    """Return the value of a string literal."""
    if token.kind == "raw":
        return token.text[1:-1]
    body = token.text[1:-1].replace("\\'", "'")
    try:
        return str(json.loads(f'"{body}"')) if token.kind == "string" else body
    except ValueError:
        raise TemplateError(f"bad escape in the string {token.text}") from None
