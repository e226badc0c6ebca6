"""Tests decoding user-supplied text files with various encodings and line endings."""

import codecs
import re
from pathlib import Path

import pytest

from common.fs.textfiles import MAX_USER_FILE_SIZE, decode_text, non_comment_lines, read_pem

TEXT = "a: Zoë\nb: 1\n"


@pytest.mark.parametrize(
    "data",
    [
        TEXT.encode(),
        codecs.BOM_UTF8 + TEXT.encode(),
        TEXT.encode("utf-16"),
        codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be"),
        TEXT.encode("utf-16-le"),
        TEXT.encode("utf-16-be"),
        TEXT.encode("utf-32"),
        TEXT.replace("\n", "\r\n").encode(),
        TEXT.replace("\n", "\r").encode(),
    ],
)
def test_unicode_encodings_and_line_endings_are_normalized(data: bytes) -> None:
    assert decode_text(data) == TEXT


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"a\r\nb = Zo\xeb", "line 2 is not valid UTF-8 (byte 0xeb): save the file as UTF-8"),
        (codecs.BOM_UTF8 + b"a\n\xeb", "line 2 is not valid UTF-8 (byte 0xeb)"),
        (b"a\nb\nc\0d", "not a text file: line 3 contains a NUL byte"),
        (codecs.BOM_UTF16_LE + b"a\0\n\0b", "line 2 is not valid UTF-16-LE"),
        (b"a" * (MAX_USER_FILE_SIZE + 1), "file exceeds the 4 MiB limit"),
    ],
)  # fmt: skip
def test_undecodable_file_error_explains_the_cause(data: bytes, message: str) -> None:
    with pytest.raises(ValueError, match=re.escape(message)):
        decode_text(data)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "latin-1"])
def test_pem_file_may_have_comments_outside_ascii(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / "ca.pem"
    file.write_bytes("# Zoë\r\n-----BEGIN CERTIFICATE-----\r\n".encode(encoding))
    assert read_pem(str(file)) == "# Zo\n-----BEGIN CERTIFICATE-----\n"


def test_settings_lines_keep_their_line_numbers() -> None:
    assert non_comment_lines("# a\n\n  A=1 \n\tB=\u2028x\n") == [(3, "A=1 "), (4, "B=\u2028x")]
