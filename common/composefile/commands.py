"""Splits a command string into arguments as Docker's clients do. Their rules differ from a shell's and from each other's."""

from __future__ import annotations

import re
from contextlib import suppress

from common.compose.errors import ComposeError
from common.compose.values import as_command

_QUOTED = r"""\\(?P<escaped>.) | '(?P<single>[^']*)' | "(?P<double>(?:[^"\\]|\\.)*)" """
_SPACE = r"(?P<space>[ \t\r\n]+)"
_COMPOSE = rf"""{_SPACE} | {_QUOTED} |
    (?P<end>(?:(?<![^ \t\r\n])\d+(?=>))?[;&|<>].*) |
    (?P<plain>`[^`]*` | \$\([^)]*\) | \$(?!\() | [^ \t\r\n\\'"`$();&|<>]+)"""
_STACK = rf"""{_SPACE} | {_QUOTED} | (?<![^ \t\r\n])\#[^\n]* | (?P<plain>[^ \t\r\n\\'"]+)"""
_TOKENS = {
    as_project: re.compile(text, re.DOTALL | re.VERBOSE) for as_project, text in ((True, _COMPOSE), (False, _STACK))
}
_ESCAPE = re.compile(r"\\(.)", re.DOTALL)


def find_ignored_shell_operator(command: str) -> str:
    """Return the shell operator at which `docker compose` drops the rest of the command, or ""."""
    position = 0
    while token := _TOKENS[True].match(command, position):
        if token.lastgroup == "end":
            operator = re.match(r"\d*[;&|<>]+", token["end"])
            return operator[0] if operator and token["end"].rstrip() != ";" else ""
        position = token.end()
    return ""


def split_command(command: str, where: str, *, compose_mode: bool) -> list[str]:
    """Split a command. Raises ComposeError.

    `docker compose` stops at a shell control operator or redirection, while `docker stack` strips comments.
    """
    words, word, position = list[str](), None, 0
    while position < len(command):
        token = _TOKENS[compose_mode].match(command, position)
        if token is None:  # the rest of the command can contain a password
            raise ComposeError(
                where,
                f"unterminated quote or unquoted special character at position {position + 1}: write the command as a list",
            )
        position = token.end()
        if token.lastgroup in ("space", "end", None):
            words, word = [*words, *([] if word is None else [word])], None
        else:
            text = token[token.lastgroup]
            word = (word or "") + (_ESCAPE.sub(r"\1", text) if token.lastgroup == "double" else text)
    return [*words, *([] if word is None else [word])]


def normalize_command(command: str, where: str, *, compose_mode: bool) -> str | list[str]:
    """Keep the string if managers would split it as Docker's clients do. Otherwise, return the arguments."""
    args = split_command(command, where, compose_mode=compose_mode)
    with suppress(ComposeError):
        if as_command(command, where) == args:
            return command
    return args
