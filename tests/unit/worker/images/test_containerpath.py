"""`docker cp` paths resolve inside the container root, and archive entries have the names that Docker clients expect."""

import os
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from common.errors import InvalidArgument, NotFound
from worker.images.containerpath import get_archive, remove_paths, resolve_symlinks, stat_path, to_go_file_mode
from worker.images.tar.tarread import TarByteReader, read_tar_entries


@pytest.fixture
def root(tmp_path: Path) -> Iterator[int]:
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc" / "file").write_text("abc")
    (tmp_path / "abs").symlink_to("/etc")
    (tmp_path / "up").symlink_to("../../../../etc/file")
    (tmp_path / "gone").symlink_to("/nowhere/x")
    (tmp_path / "loop").symlink_to("loop")
    descriptor = os.open(tmp_path, os.O_RDONLY)
    yield descriptor
    os.close(descriptor)


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/etc/file", "/etc/file"),
        ("abs/file", "/etc/file"),
        ("/up", "/etc/file"),
        ("/gone", "/nowhere/x"),
        ("/../../etc/../etc", "/etc"),
        ("/missing/../x", "/x"),
    ],
)
def test_resolve(root: int, path: str, expected: str) -> None:
    assert resolve_symlinks(root, path) == expected


def test_remove(root: int, tmp_path: Path) -> None:
    (tmp_path / "etc" / "folder").mkdir()
    (tmp_path / "etc" / "folder" / "file").touch()
    remove_paths(root, ["/abs/folder", "up", "/etc/none", "/none/file", "/etc/file/below"])
    assert sorted(os.listdir(root)) == ["abs", "etc", "gone", "loop"]
    assert os.listdir(tmp_path / "etc") == ["file"], "the target of a symlink must not be removed"
    for path in ("/", "etc/.", "etc/.."):
        with pytest.raises(InvalidArgument, match="the path must end in a file or directory name"):
            remove_paths(root, [path])


def test_symlink_loop_is_rejected(root: int) -> None:
    with pytest.raises(InvalidArgument, match="too many symbolic links"):
        resolve_symlinks(root, "/loop")


@pytest.mark.parametrize(
    ("path", "names"),
    [
        ("/etc", ["etc/", "etc/file"]),
        ("/etc/", ["etc/", "etc/file"]),
        ("/etc/.", ["./", "./file"]),
        ("/etc/file", ["file"]),
        ("/abs", ["abs"]),
        ("/abs/", ["abs/", "abs/file"]),
        ("/abs/file", ["file"]),
    ],
)
def test_names_in_the_archive(root: int, path: str, names: list[str]) -> None:
    assert [entry.name for entry, _ in read_tar_entries(TarByteReader(get_archive(root, path)))] == names


def test_entry_names_when_copying_the_root(root: int) -> None:
    names = [entry.name for entry, _ in read_tar_entries(TarByteReader(get_archive(root, "/")))]
    assert names[0] == "/"
    assert "/etc/file" in names
    for path, name in (("/", "/"), ("/etc/..", "/"), ("/.", "."), (".", "."), ("./", "."), ("/./", ".")):
        assert stat_path(root, path)["name"] == name
        entries = [entry.name for entry, _ in read_tar_entries(TarByteReader(get_archive(root, path)))]
        assert entries == (names if name == "/" else [f".{name}" for name in names])


def test_describe(root: int) -> None:
    info = stat_path(root, "/etc/file")
    assert (info["name"], info["size"], info["linkTarget"]) == ("file", 3, "")
    link = stat_path(root, "/up")
    assert link["mode"] & 1 << 27
    assert link["linkTarget"] == "/etc/file"
    with pytest.raises(NotFound, match="Could not find the file /etc/nope"):
        stat_path(root, "/etc/nope")
    with pytest.raises(InvalidArgument, match="/etc/file/below: not a directory"):
        stat_path(root, "/etc/file/below")


@pytest.mark.parametrize(
    ("mode", "expected"),
    [
        (stat.S_IFREG | 0o644, 0o644),
        (stat.S_IFDIR | 0o1777, 1 << 31 | 1 << 20 | 0o777),
        (stat.S_IFREG | 0o6755, 1 << 23 | 1 << 22 | 0o755),
        (stat.S_IFCHR | 0o600, 1 << 26 | 1 << 21 | 0o600),
        (stat.S_IFIFO | 0o600, 1 << 25 | 0o600),
    ],
)
def test_go_mode(mode: int, expected: int) -> None:
    assert to_go_file_mode(mode) == expected
