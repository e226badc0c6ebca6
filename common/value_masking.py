"""Masks the values of variables inside commands. Plans and the responses for the view role follow the same rules:

1. Only values of at least `MIN_SECRET_LENGTH` characters count.
2. A command that contains a stored value is masked as a whole.
3. The value of an environment variable is masked where a command repeats it. If quoting has changed it, the whole command is.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable
from contextlib import suppress

from common.masking import MASK

MIN_SECRET_LENGTH = 6  # shorter values, such as "1" or "true", occur in commands by chance
_QUOTING = re.compile(r"""[\s"'\\]""")  # splitting a command removes these characters
_SHELL_OPERATOR = re.compile(r"[;&|<>]")  # and ends the command at one of these


def select_secrets(values: Iterable[str]) -> list[str]:
    """Return the values that are long enough to mask, with the longest first."""
    return sorted({value for value in values if len(value) >= MIN_SECRET_LENGTH}, key=len, reverse=True)


def replace_values(text: str, secrets: Iterable[str]) -> str:
    for secret in secrets:
        text = text.replace(secret, MASK)
    return text


def reveals_value(text: str, values: Collection[str]) -> bool:
    """Return whether a field contains one of the values, also after it was split into arguments and encoded as a JSON list."""
    joined = ""
    with suppress(ValueError):
        if text.startswith("["):
            joined = _QUOTING.sub("", "".join(map(str, json.loads(text))))

    for value in values:
        unquoted = _QUOTING.sub("", value)
        start = _SHELL_OPERATOR.split(unquoted)[0]
        if value in text or (unquoted and unquoted in joined) or (start and joined.endswith(start)):
            return True
    return False


def mask_arguments(arguments: list[str], stored: Collection[str], environment: Collection[str]) -> list[str]:
    """Return a command without the values. Both collections are results of `select_secrets`."""
    if reveals_value(json.dumps(arguments, ensure_ascii=False), stored):
        return [MASK]
    masked = [replace_values(argument, environment) for argument in arguments]
    return [MASK] if reveals_value(json.dumps(masked, ensure_ascii=False), environment) else masked
