"""Tests atomic file writes, ID formats and name validation."""

import os
import stat
from pathlib import Path

import pytest

from common.errors import InvalidArgument
from common.fs.durable import write_file_atomically
from common.ids import check_name, random_hex_id, random_object_id


def test_write_replaces_content_and_mode_without_leaving_temp_files(tmp_path: Path) -> None:
    path = tmp_path / "file"
    write_file_atomically(path, b"old", mode=0o644)
    write_file_atomically(path, b"new" * 100_000, durable=False)
    assert path.read_bytes() == b"new" * 100_000
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert os.listdir(tmp_path) == ["file"]


def test_failed_write_keeps_old_content(tmp_path: Path) -> None:
    path = tmp_path / "file"
    write_file_atomically(path, b"old")
    (tmp_path / ".file.new").mkdir()
    with pytest.raises(IsADirectoryError):
        write_file_atomically(path, b"new")
    assert path.read_bytes() == b"old"


def test_ids_have_docker_and_swarm_lengths() -> None:
    assert len({random_object_id() for _ in range(100)}) == 100
    assert all(len(random_object_id()) == 25 for _ in range(100))
    assert len(random_hex_id()) == 64


@pytest.mark.parametrize("generate", [random_hex_id, random_object_id])
def test_no_id_starts_like_a_name(generate) -> None:
    assert {generate()[0] for _ in range(1000)} == set("0123456789")


def test_no_default_hostname_is_a_number() -> None:
    assert not any(random_hex_id()[:12].isdecimal() for _ in range(5000))


@pytest.mark.parametrize("name", ["", "-a", "a/b", "a b", "ü", "x" * 256, "../x"])
def test_bad_names_are_refused(name: str) -> None:
    with pytest.raises(InvalidArgument, match="Invalid container name"):
        check_name("container", name)
