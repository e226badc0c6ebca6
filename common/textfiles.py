"""Text files that users write, from bytes to text: the one reader of stack files, settings, accounts, variables, labels and patterns.

Editors and shells save them with a byte-order mark, in UTF-16 (PowerShell's `>`), with the line ends of Windows. All of that is read. An
old code page is not guessed at, because a guess turns one name into another: the sentence says which line to look at.
"""

from __future__ import annotations

import codecs
import os

from common.limits import MAX_USER_FILE_SIZE

_BYTE_ORDER_MARKS = (  # UTF-32 goes first: its little-endian mark begins like that of UTF-16
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)


def read_text(path: str | os.PathLike[str]) -> str:
    """A file's text, its lines ended by "\\n". Raises OSError, and ValueError with what is wrong and where."""
    with open(path, "rb") as file:
        return decode_text(file.read(MAX_USER_FILE_SIZE + 1))


def decode_text(data: bytes, errors: str = "strict") -> str:
    """The same for bytes. `errors` as in bytes.decode, for files whose bytes mean something whatever they spell: names of files."""
    if len(data) > MAX_USER_FILE_SIZE:
        raise ValueError(f"it is larger than {MAX_USER_FILE_SIZE >> 20} MiB, the most that is read")
    mark, encoding = next(
        ((mark, name) for mark, name in _BYTE_ORDER_MARKS if data.startswith(mark)), (b"", _guess_encoding(data))
    )
    body = data[len(mark) :]
    try:
        text = body.decode(encoding, errors)
    except UnicodeDecodeError as error:
        raise ValueError(_decode_error_message(body, encoding, error)) from None
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    if "\0" in text:
        raise ValueError(f"line {_line_number(text, text.index(chr(0)))} holds a zero byte: this is no text file")
    return text


def settings_lines(text: str) -> list[tuple[int, str]]:
    """(number, line) of a file with one setting a line, without empty ones and #-comments."""
    lines = ((number, line.lstrip()) for number, line in enumerate(text.split("\n"), 1))
    return [(number, line) for number, line in lines if line and not line.startswith("#")]


def _guess_encoding(data: bytes) -> str:
    """UTF-16 without its mark shows by the zero beside the first letter."""
    if len(data) >= 2 and bool(data[0]) != bool(data[1]):
        return "utf-16-le" if data[0] else "utf-16-be"
    return "utf-8"


def _decode_error_message(body: bytes, encoding: str, error: UnicodeDecodeError) -> str:
    if encoding != "utf-8":
        return f"it begins as {encoding[:6].upper()} and breaks off at byte {error.start}: save it as UTF-8"
    line = _line_number(body[: error.start].decode(errors="replace"), None)
    return (
        f"line {line} is not UTF-8 (byte 0x{body[error.start]:02x}): the file was saved in another encoding, as Windows-1252 (cp1252). "
        "Save it as UTF-8"
    )


def _line_number(text: str, end: int | None) -> int:
    before = text[:end].replace("\r\n", "\n").replace("\r", "\n")
    return before.count("\n") + 1
