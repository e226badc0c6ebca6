"""Tests that undoing the syncs of a remote `watch` returns the original files, and keeps the application's."""

import hashlib
import os
import shutil
from pathlib import Path

import pytest

from common.projectfiles.listing import DIRECTORY, SYMLINK, TEXT, FileEntry, format_digest
from worker.runtime.syscalls import open_directory
from worker.volumes import sync_journal
from worker.volumes.sync_journal import (
    ABSENT,
    REGULAR_FILE,
    FileState,
    JournaledDirectory,
    RestoredProjectTree,
    read_journal,
    record_sync,
    restore_originals,
)

EDITED_AT = 1_000_000


def digest(text: str) -> str:
    return format_digest(hashlib.sha256(text.encode()))


def write(volume: JournaledDirectory, name: str, text: str | None) -> None:
    """Replace whatever has that name, as a sync does. None deletes it."""
    path = volume.data / name
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    path.unlink(missing_ok=True)
    if text is not None:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


def sync(volume: JournaledDirectory, name: str, text: str | None) -> None:
    state = ABSENT if text is None else FileState(REGULAR_FILE, digest(text), EDITED_AT)
    record_sync(volume, {name: state}, "shop_web", "1")
    write(volume, name, text)
    if text is not None:
        os.utime(volume.data / name, (EDITED_AT, EDITED_AT))


def snapshot(volume: JournaledDirectory) -> dict[str, tuple[int, str]]:
    def read(path: Path) -> str:
        if path.is_symlink():
            return os.readlink(path)
        return "" if path.is_dir() else path.read_text()

    return {str(path.relative_to(volume.data)): (path.lstat().st_mode, read(path)) for path in volume.data.rglob("*")}


@pytest.fixture
def volume(tmp_path: Path) -> JournaledDirectory:
    created = JournaledDirectory(tmp_path / "_data", tmp_path)
    write(created, "page", "released")
    write(created, "media/photo", "upload")
    (created.data / "page").chmod(0o750)
    (created.data / "link").symlink_to("page")
    return created


@pytest.mark.parametrize(
    "syncs",
    [
        [("page", "draft"), ("page", "second draft")],
        [("page", "released"), ("page", "draft")],
        [("page", "released")],
        [("page", None), ("page/inner", "draft")],
        [("new/deep/file", "draft")],
        [("media", None)],
        [("media", "draft")],
        [("link", "draft")],
    ],
)
def test_originals_are_restored(volume: JournaledDirectory, syncs: list[tuple[str, str | None]]) -> None:
    before = snapshot(volume)
    for name, text in syncs:
        sync(volume, name, text)
    restore_originals(volume)
    assert snapshot(volume) == before
    assert not volume.journal.exists()


@pytest.mark.needs("root")
@pytest.mark.parametrize(
    ("name", "text"), [("page", "draft"), ("page", "released"), ("media", None), ("link", "draft")]
)
def test_owners_are_restored(volume: JournaledDirectory, name: str, text: str | None) -> None:
    owner = (33, 82)
    for path in volume.data.rglob("*"):
        os.lchown(path, *owner)

    sync(volume, name, text)
    restore_originals(volume)
    assert {(path.lstat().st_uid, path.lstat().st_gid) for path in volume.data.rglob("*")} == {owner}


def test_later_writes_of_the_application_stay(volume: JournaledDirectory) -> None:
    for name in ("page", "new/draft", "media/photo"):
        sync(volume, name, "draft")
    for name in ("page", "new/upload", "media/photo"):
        write(volume, name, "application")
    sync(volume, "media/photo", "second draft")

    restore_originals(volume)
    files = {name: text for name, (_, text) in snapshot(volume).items() if text and name != "link"}
    assert files == dict.fromkeys(("page", "new/upload", "media/photo"), "application")


def test_file_that_the_application_rewrote_with_the_synced_content_stays(volume: JournaledDirectory) -> None:
    for name in ("page", "new"):
        sync(volume, name, "next release")
        write(volume, name, "next release")
    before = snapshot(volume)
    restore_originals(volume)
    assert snapshot(volume) == before


def test_writes_during_the_restore_stay(volume: JournaledDirectory, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("page", "new"):
        sync(volume, name, "draft")

    def write_after_the_scan(*_: object) -> None:
        for name in ("page", "new"):
            write(volume, name, "application")

    monkeypatch.setattr(sync_journal, "write_json", write_after_the_scan)
    restore_originals(volume)
    assert [(volume.data / name).read_text() for name in ("page", "new")] == ["application"] * 2


def test_recorded_sync_that_never_happened_changes_nothing(volume: JournaledDirectory) -> None:
    before = snapshot(volume)
    record_sync(volume, {"media": ABSENT, "page": FileState(DIRECTORY), "a/b": FileState(SYMLINK, "x")}, "web", "1")
    restore_originals(volume)
    assert snapshot(volume) == before


def test_interrupted_restore_is_completed(volume: JournaledDirectory, monkeypatch: pytest.MonkeyPatch) -> None:
    before = snapshot(volume)
    sync(volume, "media", "draft")

    def fail(*_: object) -> None:
        raise OSError("interrupted")

    with monkeypatch.context() as patch:
        patch.setattr(sync_journal, "_put_back", fail)
        with pytest.raises(OSError, match="interrupted"):
            restore_originals(volume)
    restore_originals(volume)
    assert snapshot(volume) == before


def test_restore_does_not_follow_a_symlink_of_the_application(volume: JournaledDirectory, tmp_path: Path) -> None:
    sync(volume, "media/photo", None)
    (tmp_path / "outside").mkdir()
    (volume.data / "media").rmdir()
    (volume.data / "media").symlink_to(tmp_path / "outside")
    restore_originals(volume)
    assert not any((tmp_path / "outside").iterdir())


def test_deploy_check_sees_the_originals(volume: JournaledDirectory) -> None:
    sync(volume, "page", "draft")
    sync(volume, "media/photo", None)
    sync(volume, "media/new/draft", "draft")
    with open_directory(volume.data) as root:
        tree = RestoredProjectTree(root, read_journal(volume.journal_parent))
        assert tree.has_content("page", FileEntry(TEXT, 0o644, 8, digest("released")))
        assert tree.children("media") == ["media/photo"]
        assert not tree.exists("media/new")
