"""Tests reading the Dockerfile from a build context."""

from pathlib import Path

import pytest

from common.errors import InvalidArgument
from worker.builder.contexts import read_dockerfile


def test_utf16_dockerfile_is_decoded_and_binary_file_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text("FROM busybox\r\nENV A=\u00fc", encoding="utf-16", newline="")
    assert read_dockerfile(tmp_path, "Dockerfile") == "FROM busybox\nENV A=\u00fc"
    (tmp_path / "program").write_bytes(b"\x7fELF\x01\x00")
    with pytest.raises(InvalidArgument, match="failed to read program: not a text file: line 1 contains a NUL byte"):
        read_dockerfile(tmp_path, "program")


def test_dockerfile_may_have_a_comment_that_is_not_utf8(tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_bytes(b"# Zo\xeb\nFROM busybox\n")
    assert read_dockerfile(tmp_path, "Dockerfile") == "# Zo\ufffd\nFROM busybox\n"
