"""Tests build contexts that have a directory in place of a file, and Dockerfiles that resemble a tar header."""

import os
from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from common.errors import InvalidArgument
from worker.builder.contexts import read_dockerfile, read_dockerignore, receive_build_context, unpack_build_context


async def stream(data: bytes) -> AsyncIterator[bytes]:
    yield data


def test_directory_named_dockerfile_is_reported_as_missing(tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").mkdir()
    with pytest.raises(InvalidArgument, match="Cannot locate specified Dockerfile"):
        read_dockerfile(tmp_path, "Dockerfile")


def test_directory_named_dockerignore_is_skipped_and_closed(tmp_path: Path) -> None:
    directory = tmp_path / ".dockerignore"
    directory.mkdir()
    assert read_dockerignore(tmp_path) is None
    assert str(directory) not in [os.path.realpath(link) for link in Path("/proc/self/fd").iterdir()]


async def test_lowercase_dockerfile_is_used_next_to_an_excluded_directory_named_dockerfile(tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").mkdir()
    (tmp_path / "dockerfile").write_text("FROM scratch")
    (tmp_path / ".dockerignore").write_text("Dockerfile")
    empty_archive = stream(bytes(1024))
    assert await receive_build_context(empty_archive, tmp_path, "Dockerfile", AsyncMock(), 1 << 20) == "FROM scratch"


async def test_bare_dockerfile_with_decimal_digits_at_the_tar_checksum_offset_is_read(tmp_path: Path) -> None:
    text = "FROM scratch\n# " + "89" * 300
    assert await unpack_build_context(stream(text.encode()), tmp_path, AsyncMock(), 1 << 20) == text
