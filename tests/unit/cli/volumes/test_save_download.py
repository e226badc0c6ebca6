"""Tests where `shoal volume download` puts its files, and what it refuses to overwrite."""

import io
import os
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from cli.api.errors import CliError
from cli.copy.download import save_download


def archive_of(*names: str) -> Iterator[bytes]:
    """Yield an archive in which a name that ends in a slash is a directory."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name in names:
            member = tarfile.TarInfo(name)
            member.mode = 0o555
            member.type = tarfile.DIRTYPE if name.endswith("/") else tarfile.REGTYPE
            archive.addfile(member)
    yield buffer.getvalue()


def list_tree(root: Path) -> list[str]:
    return sorted(str(path.relative_to(root)) for path in root.rglob("*"))


def test_contents_are_added_to_an_existing_directory(tmp_path: Path) -> None:
    (tmp_path / "own").touch()
    mode = tmp_path.stat().st_mode
    save_download(archive_of("media/", "media/sub/", "media/sub/own"), "media/.", True, str(tmp_path))
    assert list_tree(tmp_path) == ["own", "sub", "sub/own"]
    assert (tmp_path.stat().st_mode, (tmp_path / "sub").stat().st_mode & 0o777) == (mode, 0o555)


@pytest.mark.parametrize(("source", "existing"), [("media/.", "b"), ("media", "media")])
def test_existing_name_in_the_destination_is_kept(tmp_path: Path, source: str, existing: str) -> None:
    (tmp_path / existing).write_text("newer")
    with pytest.raises(CliError, match=f"{existing} already exists"):
        save_download(archive_of("media/", "media/a", "media/b"), source, True, str(tmp_path))
    assert list_tree(tmp_path) == [existing]
    assert (tmp_path / existing).read_text() == "newer"


@pytest.mark.parametrize("name", ["pipe", "link"])
def test_only_a_regular_file_is_replaced(tmp_path: Path, name: str) -> None:
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("file")
    with pytest.raises(CliError, match="already exists"):
        save_download(archive_of("note"), "note", False, str(tmp_path / name))


def test_failure_after_the_end_of_the_archive_leaves_nothing(tmp_path: Path) -> None:
    def fail_at_the_end() -> Iterator[bytes]:
        yield from archive_of("media/", "media/a")
        raise CliError("the download failed")

    with pytest.raises(CliError, match="the download failed"):
        save_download(fail_at_the_end(), "media", True, str(tmp_path))
    assert list_tree(tmp_path) == []
