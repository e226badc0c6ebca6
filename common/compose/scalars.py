"""Plain scalars of YAML 1.2 as Docker's clients read them: `on`, `no` and 12:30 are texts, 0400 is octal.

Two forms of YAML 1.1 stay, as in those clients: 0400 beside 0o400, and 1_000. Dates are texts.
"""

from __future__ import annotations

import re
from math import inf, isinf

Scalar = str | int | float | bool | None
_KEYWORDS: dict[str, Scalar] = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL"), None),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
}
_INTEGER = re.compile(r"([-+]?)(?:0[xX]([0-9a-fA-F]+)|0[bB]([01]+)|0[oO]?([0-7]+)|(0|[1-9][0-9]*))")
_BASES = (16, 2, 8, 10)
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_MAX_NUMBER_LENGTH = 400  # characters of a number; what is longer is a text, and costs no time


def resolve_scalar(text: str) -> Scalar:
    """What a scalar without quotes and tag stands for."""
    if text in _KEYWORDS:
        return _KEYWORDS[text]
    if text[0] not in "+-.0123456789" or len(text) > _MAX_NUMBER_LENGTH:
        return text
    plain = text.replace("_", "")
    if match := _INTEGER.fullmatch(plain):
        number = next(int(digits, base) for digits, base in zip(match.groups()[1:], _BASES, strict=True) if digits)
        if match[1] == "-":
            number = -number
        if -1 << 63 <= number < 1 << 64:
            return number
    found = float(plain) if _FLOAT.fullmatch(plain) else inf
    return text if isinf(found) else found


def format_scalar(value: Scalar) -> str:
    """A scalar where a text is wanted, written as those clients do: true, 1.1 for 1.10, 1e+06. Null is empty."""
    if value is None:
        return ""
    if isinstance(value, bool):
        return str(value).lower()
    return _format_float(value) if isinstance(value, float) else str(value)


def _format_float(value: float) -> str:
    """The shortest digits; an exponent below 0.0001 and from a million on."""
    text = repr(value)
    if value == 0 or 1e-4 <= abs(value) < 1e6 or value in (float("inf"), float("-inf")):
        return text.removesuffix(".0")
    digits = text.lstrip("-").partition("e")[0].replace(".", "").strip("0")
    return f"{value:.{len(digits) - 1}e}"
