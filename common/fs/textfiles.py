"""Decodes all user-written text files: compose files, settings, credentials, variables, labels and patterns.

Byte order marks, UTF-16 (as written by PowerShell's `>`) and Windows line endings are accepted. Legacy code pages are not
guessed, because a wrong guess would silently change names. The error names the offending line instead.
"""

from __future__ import annotations

import codecs
import os

from common.limits import MAX_USER_FILE_SIZE

_BYTE_ORDER_MARKS = (  # UTF-32 first: its little-endian BOM starts with that of UTF-16
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)


def read_text(path: str | os.PathLike[str]) -> str:
    """Read a file and normalize its line endings. Raises OSError, or ValueError if it is not valid text."""
    with open(path, "rb") as file:
        return decode_text(file.read(MAX_USER_FILE_SIZE + 1))


def decode_text(data: bytes, errors: str = "strict") -> str:
    """Decode bytes like `read_text`. Set `errors` (see bytes.decode) if the text may hold arbitrary bytes, such as file names."""
    if len(data) > MAX_USER_FILE_SIZE:
        raise ValueError(f"file exceeds the {MAX_USER_FILE_SIZE >> 20} MiB limit")
    bom, encoding = next(
        ((bom, name) for bom, name in _BYTE_ORDER_MARKS if data.startswith(bom)), (b"", _guess_encoding(data))
    )
    body = data[len(bom) :]
    try:
        text = body.decode(encoding, errors)
    except UnicodeDecodeError as error:
        raise ValueError(_decode_error_message(body, encoding, error)) from None
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    if "\0" in text:
        raise ValueError(f"not a text file: line {_line_number(text, text.index(chr(0)))} contains a NUL byte")
    return text


def non_comment_lines(text: str) -> list[tuple[int, str]]:
    """Return the number and text of each line that is not blank or a comment."""
    lines = ((number, line.lstrip()) for number, line in enumerate(text.split("\n"), 1))
    return [(number, line) for number, line in lines if line and not line.startswith("#")]


def _guess_encoding(data: bytes) -> str:
    """Guess the encoding of data without a BOM. UTF-16 has a zero byte in its first character."""
    if len(data) >= 2 and bool(data[0]) != bool(data[1]):
        return "utf-16-le" if data[0] else "utf-16-be"
    return "utf-8"


def _decode_error_message(body: bytes, encoding: str, error: UnicodeDecodeError) -> str:
    if encoding != "utf-8":
        return f"invalid {encoding[:6].upper()} at byte {error.start}: save the file as UTF-8"
    line = _line_number(body[: error.start].decode(errors="replace"), None)
    return f"line {line} is not valid UTF-8 (byte 0x{body[error.start]:02x}), possibly Windows-1252: save the file as UTF-8"


def _line_number(text: str, end: int | None) -> int:
    before = text[:end].replace("\r\n", "\n").replace("\r", "\n")
    return before.count("\n") + 1
