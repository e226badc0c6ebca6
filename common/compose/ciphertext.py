"""Detects values that are still encrypted with sops. Deployed as they are, they would replace working passwords."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from common.compose.errors import ComposeError

_BASE64 = "[A-Za-z0-9+/=]"
_CIPHERTEXT = re.compile(rf"ENC\[AES256_GCM,data:{_BASE64}*,iv:{_BASE64}+,tag:{_BASE64}+,type:[a-z]+\]")


def has_ciphertext(text: str) -> bool:
    return _CIPHERTEXT.search(text) is not None


def find_ciphertext(value: Any, where: str) -> Iterator[ComposeError]:
    """Yield an error for each encrypted string in a part of a compose file."""
    if isinstance(value, dict):
        for key, item in value.items():
            yield from find_ciphertext(item, f"{where}.{key}")
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from find_ciphertext(item, f"{where}[{index}]")
    elif isinstance(value, str) and has_ciphertext(value):
        yield ComposeError(
            where,
            "the value is encrypted with sops: decrypt the file that it comes from with `sops decrypt`, "
            "or pass variables with `sops exec-env FILE 'shoal up'`",
        )


def reject_ciphertext(value: Any, where: str) -> None:
    """Raise ComposeError for the first encrypted string."""
    if error := next(find_ciphertext(value, where), None):
        raise error
