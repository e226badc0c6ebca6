"""Decodes all user-written text files: compose files, Dockerfiles, settings, credentials, variables, labels and patterns.

Byte order marks, UTF-16 (as written by PowerShell's `>`) and Windows line endings are accepted. Legacy code pages are not
guessed, because a wrong guess would silently change names. The error names the offending line instead.
"""

from __future__ import annotations

import json
import os

MAX_USER_FILE_SIZE = 4 << 20  # bytes; for settings, compose and credentials files


def decode_unicode(data: bytes, errors: str = "strict") -> str:
    """Decode UTF-8, UTF-16 or UTF-32 and drop a byte order mark, for formats with their own rules for lines."""
    return data.decode(json.detect_encoding(data), errors)


def read_text(path: str | os.PathLike[str]) -> str:
    """Read a file and normalize its line endings. Raises OSError, or ValueError if it is not valid text."""
    with open(path, "rb") as file:
        return decode_text(file.read(MAX_USER_FILE_SIZE + 1))


def decode_text(data: bytes, errors: str = "strict") -> str:
    """Decode bytes like `read_text`. Set `errors` (see bytes.decode) if the text may hold arbitrary bytes, such as file names."""
    if len(data) > MAX_USER_FILE_SIZE:
        raise ValueError(f"file exceeds the {MAX_USER_FILE_SIZE >> 20} MiB limit")
    try:
        text = _normalize_newlines(decode_unicode(data, errors))
    except UnicodeDecodeError as error:
        line = _line_number(error.object[: error.start].decode(error.encoding, "replace"))
        raise ValueError(
            f"line {line} is not valid {error.encoding.upper()} (byte 0x{error.object[error.start]:02x}): save the file as UTF-8"
        ) from None
    before, nul, _ = text.partition("\0")
    if nul:
        raise ValueError(f"not a text file: line {_line_number(before)} contains a NUL byte")
    return text


def read_pem(path: str) -> str:
    """Read a PEM file without the characters outside ASCII, which comments can have and `ssl` rejects. Raises OSError."""
    with open(path, "rb") as file:
        text = _normalize_newlines(decode_unicode(file.read(), "ignore"))
    return text.encode("ascii", "ignore").decode()


def non_comment_lines(text: str) -> list[tuple[int, str]]:
    """Return the number and text of each line that is not blank or a comment."""
    lines = ((number, line.lstrip()) for number, line in enumerate(text.split("\n"), 1))
    return [(number, line) for number, line in lines if line and not line.startswith("#")]


def _normalize_newlines(text: str) -> str:
    return text.replace("\r\n", "\n").replace("\r", "\n")


def _line_number(preceding: str) -> int:
    return _normalize_newlines(preceding).count("\n") + 1
