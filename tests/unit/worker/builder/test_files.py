"""Tests the build helper's file operations on real directories: digests, copies, modes, mount points and ignore patterns."""

import os
from pathlib import Path
from typing import Any

import pytest

from common.errors import InvalidArgument, NotFound
from worker.builder.files import copying, helper, selection, stubs, targets
from worker.builder.files.modes import parse_chmod_mode


@pytest.fixture
def source(tmp_path: Path) -> Path:
    """Create d/a, d/sub/b, the symlink d/link → a, and the hard links d/h1 and d/h2."""
    directory = tmp_path / "source"
    (directory / "d" / "sub").mkdir(parents=True)
    (directory / "d" / "a").write_text("a")
    (directory / "d" / "sub" / "b").write_text("b")
    (directory / "d" / "link").symlink_to("a")
    (directory / "d" / "h1").write_text("h")
    os.link(directory / "d" / "h1", directory / "d" / "h2")
    return directory


def _job(source: Path, *patterns: str, **options: Any) -> dict[str, Any]:
    sources = [{"root": str(source), "pattern": pattern} for pattern in patterns]
    return {"sources": sources, "owners": False, "exclude": [], "parents": False, **options}


def _copy(source: Path, root: Path, target: str, *patterns: str, **options: Any) -> None:
    root.mkdir(exist_ok=True)
    defaults = {"owner": "", "mode": "", "unpack": False}
    copying.copy_sources({**_job(source, *patterns), "root": str(root), "target": target, **defaults, **options})


def _digest(source: Path, *patterns: str, **options: Any) -> str:
    return str(selection.digest_sources(_job(source, *patterns, **options))["digest"])


def test_digest_covers_names_and_modes_but_not_timestamps(source: Path) -> None:
    first = _digest(source, "d")
    os.utime(source / "d" / "a", (1, 1))
    assert _digest(source, "d") == first
    assert _digest(source, "d", exclude=["sub"]) != first
    (source / "d" / "a").chmod(0o600)
    changed = _digest(source, "d")
    assert changed != first
    (source / "d" / "a").rename(source / "d" / "A")
    assert _digest(source, "d") not in (first, changed)


@pytest.mark.needs("root")
def test_digest_covers_owners_only_if_they_are_preserved(source: Path) -> None:
    before = [_digest(source, "d", owners=owners) for owners in (False, True)]
    os.chown(source / "d" / "a", 5, 5)
    after = [_digest(source, "d", owners=owners) for owners in (False, True)]
    assert [old == new for old, new in zip(before, after, strict=True)] == [True, False]


@pytest.mark.needs("root")
def test_copy_preserves_symlinks_and_hard_links(source: Path, tmp_path: Path) -> None:
    root = tmp_path / "root"
    _copy(source, root, "/x", "d")
    assert os.readlink(root / "x" / "link") == "a"
    assert (root / "x" / "h1").stat().st_ino == (root / "x" / "h2").stat().st_ino
    assert (root / "x" / "sub" / "b").read_text() == "b"


@pytest.mark.parametrize(
    ("target", "patterns", "expected"),
    [
        ("/new", ("d/a",), "new"),
        ("/new/", ("d/a",), "new/a"),
        ("/there", ("d/a",), "there/a"),
        ("/deep/er/", ("d/[ab]",), "deep/er/a"),
        ("/x/", ("d/link",), "x/link"),
        ("/x/", ("./../d/../../d/a",), "x/a"),
    ],
)
@pytest.mark.needs("root")
def test_copy_resolves_destination_path(
    source: Path, tmp_path: Path, target: str, patterns: tuple[str, ...], expected: str
) -> None:
    root = tmp_path / "root"
    (root / "there").mkdir(parents=True)
    _copy(source, root, target, *patterns)
    assert (root / expected).read_text() == "a"
    assert not (root / expected).is_symlink()


@pytest.mark.parametrize(
    ("pattern", "expected"),
    [
        ("d/sub/b", ["d/sub/b"]),
        ("./d/./sub/b", ["sub/b"]),
        ("./d/./sub/./b", ["sub/b"]),
        ("**/b", ["b", "d/sub/b"]),
        ("d/./**/[ab]", ["a", "sub/b"]),
    ],
)
@pytest.mark.needs("root")
def test_copy_with_parents_preserves_directory_structure(
    source: Path, tmp_path: Path, pattern: str, expected: list[str]
) -> None:
    (source / "b").write_text("b")
    (source / "d" / "around").symlink_to(".")
    _copy(source, tmp_path / "root", "/", pattern, parents=True)
    copied = [path for path in (tmp_path / "root").rglob("*") if path.is_file()]
    assert sorted(str(path.relative_to(tmp_path / "root")) for path in copied) == expected


def test_missing_source_fails_unless_it_is_a_wildcard(source: Path, tmp_path: Path) -> None:
    with pytest.raises(NotFound, match="'none': not found"):
        _copy(source, tmp_path / "root", "/", "none")
    _copy(source, tmp_path / "root", "/", "none*")
    assert list((tmp_path / "root").iterdir()) == []


@pytest.mark.needs("root")
def test_symlinks_cannot_escape_source_or_destination_root(source: Path, tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("secret")
    (source / "up").symlink_to("../secret")
    with pytest.raises(NotFound):
        _copy(source, tmp_path / "root", "/", "up")
    (tmp_path / "root" / "out").symlink_to(tmp_path)
    _copy(source, tmp_path / "root", "/out/copied", "d/a")
    assert not (tmp_path / "copied").exists()
    assert (tmp_path / "root" / str(tmp_path).strip("/") / "copied").read_text() == "a"


@pytest.mark.needs("root")
def test_new_destination_defaults_to_root_755_and_existing_one_is_unchanged(source: Path, tmp_path: Path) -> None:
    """The mode and owner of the source directory are ignored, because only its contents are copied."""
    root = tmp_path / "root"
    (root / "x").mkdir(parents=True, mode=0o700)
    (source / "d").chmod(0o711)
    os.chown(source / "d", 5, 5)
    before = _digest(source, "d", owners=True)
    for target, options in {"/x": {}, "/y": {}, "/z": {"owner": "6:7", "mode": "750"}}.items():
        _copy(source, root, target, "d", **{"owners": True, **options})
    stats = [(root / name).stat() for name in ("x", "y", "z")]
    assert [(info.st_mode & 0o777, info.st_uid, info.st_gid) for info in stats] == [
        (0o700, 0, 0), (0o755, 0, 0), (0o750, 6, 7),
    ]  # fmt: skip
    (source / "d").chmod(0o755)
    assert _digest(source, "d", owners=True) == before


@pytest.mark.parametrize(
    ("text", "mode", "is_dir", "expected"),
    [
        ("0755", 0o600, False, 0o755),
        ("u+x", 0o600, False, 0o700),
        ("go-rwx", 0o777, False, 0o700),
        ("a=rX", 0o700, False, 0o555),
        ("a=rX", 0o600, False, 0o444),
        ("u=rwX,go=rX", 0o600, True, 0o755),
        ("+t", 0o777, True, 0o1777),
        ("u+s", 0o755, False, 0o4755),
        ("=", 0o777, False, 0),
    ],
)
def test_octal_and_symbolic_modes_are_applied(text: str, mode: int, is_dir: bool, expected: int) -> None:
    assert parse_chmod_mode(text)(mode, is_dir) == expected


@pytest.mark.parametrize("text", ["", "999", "u+q", "x=r", "u", "0755,"])
def test_invalid_modes_are_rejected(text: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid chmod parameter"):
        parse_chmod_mode(text)


def test_mount_point_stubs_are_created_and_removed_if_empty(tmp_path: Path) -> None:
    (tmp_path / "etc").mkdir()
    job = {"root": str(tmp_path), "targets": [["/a/b/c", True], ["/etc/f", False], ["/etc", True]]}
    created = stubs.create_mount_points(job)
    assert created == ["a", "a/b", "a/b/c", "etc/f"]
    (tmp_path / "a" / "kept").write_text("x")
    stubs.remove_mount_points({"root": str(tmp_path), "made": created})
    assert sorted(str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*")) == ["a", "a/kept", "etc"]


@pytest.mark.needs("root")
def test_working_directory_is_created_with_given_owner(tmp_path: Path) -> None:
    job = {"root": str(tmp_path), "target": "/w/x", "owner": "7:8"}
    assert targets.create_workdir(job)
    assert not targets.create_workdir(job)
    assert ((tmp_path / "w/x").stat().st_uid, (tmp_path / "w/x").stat().st_gid) == (7, 8)


def test_ignore_patterns_remove_excluded_files(source: Path) -> None:
    helper.apply_dockerignore({"root": str(source), "patterns": ["d/*", "!d/sub/b"]})
    assert sorted(str(path.relative_to(source)) for path in source.rglob("*")) == ["d", "d/sub", "d/sub/b"]
