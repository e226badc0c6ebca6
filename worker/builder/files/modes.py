"""Parses `--chmod` of COPY and ADD, in octal or symbolic form ("u=rwX,go-w"). Does no I/O."""

from __future__ import annotations

import re
from collections.abc import Callable

from common.errors import InvalidArgument

_CLAUSE = re.compile(r"([ugoa]*)((?:[-+=](?:[ugo]|[rwxXst]*))+)")
_ACTION = re.compile(r"([-+=])([ugo]|[rwxXst]*)")
_CLASS_MASKS = {"u": 0o4700, "g": 0o2070, "o": 0o1007}
_CLASS_SHIFTS = {"u": 6, "g": 3, "o": 0}
_PERMISSION_BITS = {"r": 0o444, "w": 0o222, "x": 0o111, "s": 0o6000, "t": 0o1000}

ModeChange = Callable[[int, bool], int]


def parse_chmod_mode(text: str) -> ModeChange:
    """Return a function that maps (mode, is_directory) to the new mode. Raises InvalidArgument."""
    if re.fullmatch(r"0*[0-7]{1,4}", text):
        number = int(text, 8)
        return lambda _mode, _is_dir: number
    clauses = [_CLAUSE.fullmatch(part) for part in text.split(",")]
    if not text or None in clauses:
        raise InvalidArgument(
            f"invalid chmod parameter: '{text}': must be octal between 0 and 07777, or symbolic, such as u=rwX,go=rX"
        )
    steps = [(clause[1], *action) for clause in clauses if clause for action in _ACTION.findall(clause[2])]

    def change(mode: int, is_dir: bool) -> int:
        for who, operator, letters in steps:
            mode = _apply_clause(mode, is_dir, who, operator, letters)
        return mode

    return change


def _apply_clause(mode: int, is_dir: bool, who: str, operator: str, letters: str) -> int:
    mask = 0o7777 if who in ("", "a") or "a" in who else sum(_CLASS_MASKS[letter] for letter in set(who))
    if "t" in letters:
        mask |= 0o1000
    if letters in _CLASS_SHIFTS:  # "g=u" copies the permissions of another class
        bits = (mode >> _CLASS_SHIFTS[letters] & 0o7) * 0o111
    else:
        bits = sum(_PERMISSION_BITS[letter] for letter in set(letters) - {"X"})
    if "X" in letters and (is_dir or mode & 0o111):
        bits |= _PERMISSION_BITS["x"]
    bits &= mask
    if operator == "=":
        return mode & ~(mask & ~0o6000 if is_dir else mask) | bits
    return mode | bits if operator == "+" else mode & ~bits
