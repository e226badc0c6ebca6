"""Tests `shoal cp`: resolving destinations, and packing and unpacking archives."""

import io
import os
import tarfile
from pathlib import Path

import pytest

from cli.api.errors import CliError
from cli.copy.pack import _entry_chunks, pack_tar
from cli.copy.paths import CopyDestination, CopyPath, PathExistence, parse_copy_path, resolve_copy_destination
from cli.copy.unpack import extract_tar

ABSENT, FILE, DIRECTORY = PathExistence(False), PathExistence(True), PathExistence(True, True)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("web:/etc", CopyPath("web", "/etc")),
        ("web:etc", CopyPath("web", "/etc")),
        ("./a:b", CopyPath("", "./a:b")),
        ("/a:b", CopyPath("", "/a:b")),
        ("plain", CopyPath("", "plain")),
        ("-", CopyPath("", "-")),
    ],
)
def test_container_and_local_paths_are_parsed(text: str, expected: CopyPath) -> None:
    assert parse_copy_path(text) == expected


@pytest.mark.parametrize(
    ("source", "is_dir", "target", "target_kind", "expected"),
    [
        ("/a/f", False, "/t", ABSENT, CopyDestination("/", "t")),
        ("/a/f", False, "/t", FILE, CopyDestination("/", "t")),
        ("/a/f", False, "/t", DIRECTORY, CopyDestination("/t", "f")),
        ("/a/d", True, "/t", ABSENT, CopyDestination("/", "t")),
        ("/a/d/", True, "/t/", DIRECTORY, CopyDestination("/t", "d")),
        ("/a/d/.", True, "/t", DIRECTORY, CopyDestination("/t", "")),
        ("/a/d/.", True, "/t", ABSENT, CopyDestination("/", "t")),
        ("f", False, "t", ABSENT, CopyDestination(".", "t")),
    ],
)
def test_copy_destination_is_resolved(
    source: str, is_dir: bool, target: str, target_kind: PathExistence, expected: CopyDestination
) -> None:
    assert resolve_copy_destination(source, is_dir, target, target_kind) == expected


@pytest.mark.parametrize(
    ("is_dir", "target", "target_kind", "message"),
    [
        (True, "/t", FILE, "cannot overwrite file /t with a directory"),
        (False, "/t/", ABSENT, "does not exist"),
        (False, "/t/", FILE, "not a directory"),
    ],
)
def test_invalid_copy_destination_is_rejected(
    is_dir: bool, target: str, target_kind: PathExistence, message: str
) -> None:
    with pytest.raises(CliError, match=message):
        resolve_copy_destination("/a/x", is_dir, target, target_kind)


def read_tree(root: Path) -> dict[str, str]:
    """Return each path's content, with "/" for directories and "-> x" for symlinks."""
    contents = {}
    for path in sorted(root.rglob("*")):
        name = str(path.relative_to(root))
        if path.is_symlink():
            contents[name] = f"-> {path.readlink()}"
        else:
            contents[name] = "/" if path.is_dir() else path.read_text()
    return contents


def test_round_trip(tmp_path: Path) -> None:
    source, target = tmp_path / "src", tmp_path / "dst"
    (source / "sub").mkdir(parents=True)
    target.mkdir()
    (source / "sub" / "f").write_text("x" * 70_000)
    (source / "link").symlink_to("/absolute/elsewhere")
    os.link(source / "sub" / "f", source / "hard")
    (source / "sub").chmod(0o500)
    extract_tar(pack_tar(str(source), "src"), CopyDestination(str(target), "copy"))
    assert read_tree(target) == {f"copy/{name}": text for name, text in read_tree(source).items()} | {"copy": "/"}
    assert (target / "copy/sub").stat().st_mode & 0o777 == 0o500
    assert (target / "copy/hard").stat().st_ino == (target / "copy/sub/f").stat().st_ino


def test_directory_contents_can_be_copied_without_the_directory(tmp_path: Path) -> None:
    (tmp_path / "src").mkdir()
    (tmp_path / "dst").mkdir()
    (tmp_path / "src/f").write_text("1")
    extract_tar(pack_tar(str(tmp_path / "src"), ""), CopyDestination(str(tmp_path / "dst"), ""))
    assert read_tree(tmp_path / "dst") == {"f": "1"}


def make_archive(*members: tuple[str, str, str]) -> bytes:
    """Build a tar archive from (name, kind, content or link target) tuples."""
    buffer = io.BytesIO()
    kinds = {
        "dir": tarfile.DIRTYPE,
        "link": tarfile.SYMTYPE,
        "hard": tarfile.LNKTYPE,
        "file": tarfile.REGTYPE,
        "dev": tarfile.CHRTYPE,
    }
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, kind, text in members:
            member = tarfile.TarInfo(name)
            member.type = kinds[kind]
            if kind == "file":
                member.size = len(text)
            else:
                member.linkname = text
            tar.addfile(member, io.BytesIO(text.encode()) if kind == "file" else None)
    return buffer.getvalue()


TOP = ("top", "dir", "")


@pytest.mark.parametrize(
    "members",
    [
        (TOP, ("top/../../evil", "file", "x")),
        (TOP, ("/top/evil", "file", "x")),
        (TOP, ("top/out", "link", ".."), ("top/out/../evil", "file", "x")),
        (TOP, ("top/out", "link", "../.."), ("top/out/evil", "file", "x")),
        (TOP, ("top/out", "link", "/etc"), ("top/hard", "hard", "top/out/passwd")),
        (TOP, ("top/out", "link", "../.."), ("top/out", "dir", "")),
        (
            TOP,
            ("top/sub", "dir", ""),
            ("top/out", "link", "sub"),
            ("top/out/fine", "file", "x"),
            ("top/out/up", "link", ".."),
            ("top/out/up/out", "link", "../.."),
            ("top/out/evil", "file", "x"),
        ),
        (
            TOP,
            ("top/out", "link", "."),
            ("top/out/fine", "file", "x"),
            ("top/out/out", "link", "../.."),
            ("top/out/evil", "file", "x"),
        ),
        (TOP, ("top/null", "dev", "")),
    ],
)
def test_hostile_archives_are_refused(tmp_path: Path, members: tuple[tuple[str, str, str], ...]) -> None:
    (tmp_path / "in").mkdir()
    with pytest.raises(CliError):
        extract_tar(iter([make_archive(*members)]), CopyDestination(str(tmp_path / "in"), "top"))
    assert {path.name for path in tmp_path.iterdir()} == {"in"}


def test_a_link_is_replaced_not_followed(tmp_path: Path) -> None:
    (tmp_path / "in").mkdir()
    (tmp_path / "kept").write_text("kept")
    (tmp_path / "in/f").symlink_to(tmp_path / "kept")
    extract_tar(iter([make_archive(("f", "file", "new"))]), CopyDestination(str(tmp_path / "in"), "f"))
    assert (tmp_path / "kept").read_text() == "kept"
    assert (tmp_path / "in/f").read_text() == "new"


@pytest.mark.parametrize(
    ("owners", "owner"), [(False, os.getuid()), pytest.param(True, 1234, marks=pytest.mark.needs("root"))]
)
def test_files_belong_to_current_user_unless_owners_are_preserved(tmp_path: Path, owners: bool, owner: int) -> None:
    buffer, member = io.BytesIO(), tarfile.TarInfo("f")
    member.uid = member.gid = 1234
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        tar.addfile(member)
    extract_tar(iter([buffer.getvalue()]), CopyDestination(str(tmp_path), "f"), owners=owners)
    assert (tmp_path / "f").stat().st_uid == owner


@pytest.mark.parametrize("chunk_size", [1, 511, 4096])
def test_chunk_boundaries_and_skipped_members_do_not_change_the_files(tmp_path: Path, chunk_size: int) -> None:
    data = make_archive(TOP, ("top/a", "file", "a" * 700), ("top/skip", "file", "s" * 5000), ("top/b", "file", "b"))
    chunks = (data[start : start + chunk_size] for start in range(0, len(data), chunk_size))
    extract_tar(chunks, CopyDestination(str(tmp_path), ""), select=lambda member: member.name != "top/skip")
    assert read_tree(tmp_path) == {"a": "a" * 700, "b": "b"}


def test_truncated_download_leaves_the_existing_file(tmp_path: Path) -> None:
    (tmp_path / "f").write_text("old")
    data = make_archive(("f", "file", "n" * 5000))
    with pytest.raises(CliError, match="invalid archive from the container"):
        extract_tar(iter([data[:3000]]), CopyDestination(str(tmp_path), "f"))
    assert read_tree(tmp_path) == {"f": "old"}


def test_corrupt_archive_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(CliError, match="invalid archive from the container"):
        extract_tar(iter([b"no tar at all" * 100]), CopyDestination(str(tmp_path), "x"))


def test_file_replaced_by_symlink_during_packing_is_not_followed(tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_text("mine")
    with tarfile.TarFile(fileobj=io.BytesIO(), mode="w") as archive:
        info = archive.gettarinfo(file)
    (tmp_path / "far").write_text("else")
    file.unlink()
    file.symlink_to("far")
    with pytest.raises(OSError, match="symbolic"):
        b"".join(_entry_chunks(str(file), info))
