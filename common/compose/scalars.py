"""Resolves plain YAML 1.2 scalars as Docker's clients do: `on`, `no`, 12:30 and dates are strings.

Like those clients, it also accepts two YAML 1.1 forms: 0400 for 0o400, and 1_000.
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
_MAX_NUMBER_LENGTH = 400  # longer scalars are treated as strings, which bounds parsing time


def resolve_yaml_scalar(text: str) -> Scalar:
    """Return the value of an unquoted, untagged scalar."""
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
    value = float(plain) if _FLOAT.fullmatch(plain) else inf
    return text if isinf(value) else value


def format_yaml_scalar(value: Scalar) -> str:
    """Convert a scalar to a string as Docker's clients do: true, 1.1 for 1.10, 1e+06. Null becomes an empty string."""
    if value is None:
        return ""
    if isinstance(value, bool):
        return str(value).lower()
    return _format_float(value) if isinstance(value, float) else str(value)


def _format_float(value: float) -> str:
    """Format with the fewest digits. Values below 0.0001 or of at least one million use an exponent."""
    text = repr(value)
    if value == 0 or 1e-4 <= abs(value) < 1e6 or value in (float("inf"), float("-inf")):
        return text.removesuffix(".0")
    digits = text.lstrip("-").partition("e")[0].replace(".", "").strip("0")
    return f"{value:.{len(digits) - 1}e}"
