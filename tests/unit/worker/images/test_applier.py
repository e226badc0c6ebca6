"""Tests extracting an archive into a root directory that another process modifies concurrently."""

import os
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from common.errors import InvalidArgument
from worker.images.tar.extractor import TarExtractOptions, TarExtractor
from worker.images.tar.tarformat import DIRECTORY, FIFO, FILE, SYMLINK, TarEntry


@pytest.fixture
def root(tmp_path: Path) -> Iterator[int]:
    (tmp_path / "root").mkdir()
    descriptor = os.open(tmp_path / "root", os.O_RDONLY)
    yield descriptor
    os.close(descriptor)


def _entry(name: str, kind: bytes) -> TarEntry:
    return TarEntry(
        name=name, type=kind, mode=0o4777, uid=7, gid=8, mtime=9.0, size=0, link="far", major=0, minor=0, xattrs={}
    )


def _write(root: int, entry: TarEntry) -> None:
    with TarExtractor(root, TarExtractOptions(whiteouts=False)) as extractor:
        extractor.extract_entries([(entry, lambda: iter(()))])


@pytest.mark.needs("root")
def test_extraction_can_keep_directory_symlinks_and_override_owner(root: int, tmp_path: Path) -> None:
    (tmp_path / "root" / "data").mkdir()
    (tmp_path / "root" / "storage").symlink_to("/data")
    (tmp_path / "root" / "lost").symlink_to("/none")
    names = {"storage": DIRECTORY, "storage/new/file": FILE, "lost": DIRECTORY}
    with TarExtractor(root, TarExtractOptions(whiteouts=False, owner=(7, 8), keep_links=True)) as extractor:
        extractor.extract_entries((_entry(name, kind), lambda: iter(())) for name, kind in names.items())
    assert os.readlink("storage", dir_fd=root) == "/data"
    stats = [os.stat(name, dir_fd=root) for name in ("data/new", "data/new/file", "lost")]
    assert [(info.st_uid, info.st_gid) for info in stats] == [(7, 8)] * 3


@pytest.mark.parametrize("kind", [FIFO, SYMLINK])
@pytest.mark.needs("root")
def test_special_file_gets_owner_mode_and_mtime_from_archive(root: int, kind: bytes) -> None:
    _write(root, _entry("node", kind))
    info = os.stat("node", dir_fd=root, follow_symlinks=False)
    assert (info.st_uid, info.st_gid, info.st_mtime) == (7, 8, 9.0)
    assert stat.S_IMODE(info.st_mode) == (0o4777 if kind == FIFO else 0o777)


@pytest.mark.parametrize("hard", [True, False])
@pytest.mark.parametrize(("kind", "syscall"), [(FIFO, "mknod"), (SYMLINK, "symlink")])
@pytest.mark.needs("root")
def test_link_swapped_in_during_extraction_does_not_modify_its_target(
    root: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, hard: bool, kind: bytes, syscall: str
) -> None:
    victim = tmp_path / "victim"
    victim.write_text("the host's")
    victim.chmod(0o600)
    before = victim.stat()
    make, link = getattr(os, syscall), os.link if hard else os.symlink

    def race(*arguments: object, **options: int) -> None:
        make(*arguments, **options)
        os.unlink("node", dir_fd=root)
        link(victim, tmp_path / "root" / "node")

    monkeypatch.setattr(os, syscall, race)
    if kind == SYMLINK and not hard:
        _write(root, _entry("node", kind))  # symlink replaced by symlink: only the link is modified
    else:
        with pytest.raises(InvalidArgument, match="was replaced while it was being written"):
            _write(root, _entry("node", kind))
    after = victim.stat()
    assert (after.st_mode, after.st_uid, after.st_mtime) == (before.st_mode, before.st_uid, before.st_mtime)
