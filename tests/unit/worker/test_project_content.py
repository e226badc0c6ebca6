"""Tests that a node updates a project's files in a volume without touching the application's data."""

import os
import shutil
from pathlib import Path

import pytest

from common.project_paths import AUTOMATIC, FILES, SEED
from common.projectfiles.listing import scan_path
from worker.volumes import project_content
from worker.volumes.project_content import ROOT, Owner, check_delivery, deliver_files, prepare_mount_source
from worker.volumes.project_record import has_application_data

USER = Owner(1000, 1000)


class Volume:
    def __init__(self, directory: Path) -> None:
        self.root = directory / "volume"
        self.root.mkdir()
        self.content = self.root / "content"
        self._image = directory / "image"

    def _create_image(self, files: dict[str, str]) -> None:
        shutil.rmtree(self._image, ignore_errors=True)
        write_files(self._image / "content", files)

    def deliver(self, files: dict[str, str], policy: str = AUTOMATIC, owner: Owner = ROOT):
        self._create_image(files)
        return deliver_files(self.root, "image", self._image, policy, owner)

    def check(self, files: dict[str, str]):
        self._create_image(files)
        return check_delivery(self.root, scan_path(str(self._image / "content")).listing)

    def files(self) -> dict[str, str]:
        paths = (path for path in self.content.rglob("*") if path.is_file())
        return {str(path.relative_to(self.content)): path.read_text() for path in paths}


def write_files(directory: Path, files: dict[str, str]) -> None:
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(content)


@pytest.fixture
def volume(tmp_path):
    return Volume(tmp_path)


def test_a_directory_that_the_application_never_wrote_to_mirrors_the_project(volume):
    volume.deliver({"a": "1", "old/b": "2", "logo": "\0one", "swap": "file"})
    write_files(volume.content, {"__pycache__/a.pyc": "cache", "mount-point": ""})
    updated = {"a": "3", "new/c": "4", "logo": "\0two", "swap/inner": "directory"}
    assert volume.deliver(updated).conflicts == []
    assert volume.files() == {**updated, "__pycache__/a.pyc": "cache", "mount-point": ""}
    assert not (volume.content / "old").exists()


def test_an_edited_config_file_is_updated_next_to_application_data(volume):
    volume.deliver({"app.yml": "debug: no"})
    write_files(volume.content, {"state.bin": "rows"})
    assert volume.check({"app.yml": "debug: yes"}).conflicts == []
    volume.deliver({"app.yml": "debug: yes"})
    assert volume.files() == {"app.yml": "debug: yes", "state.bin": "rows"}


@pytest.mark.parametrize(
    ("written", "project", "conflict"),
    [
        ({"upload": "real"}, {"text": "1", "blob": "\0", "test-upload": "fake"}, "test-upload"),
        ({"upload": "real"}, {"text": "1", "blob": "\0", "upload": "fake"}, "upload"),
        ({"upload": "real"}, {"text": "1", "blob": "\0changed"}, "blob"),
        ({"text": "2"}, {"text": "3", "blob": "\0"}, "text"),
    ],
)
def test_files_are_never_mixed_with_application_data(volume, written, project, conflict):
    volume.deliver({"text": "1", "blob": "\0"})
    write_files(volume.content, written)
    before = volume.files()
    assert volume.check(project).conflicts == [f"content/{conflict}"]
    volume.deliver(project)
    assert volume.files() == before


def test_nothing_is_deleted_where_the_application_keeps_data(volume):
    volume.deliver({"a": "1", "b": "2"})
    write_files(volume.content, {"upload": "real"})
    assert volume.deliver({"a": "1"}).kept == ["content/b"]
    assert volume.files() == {"a": "1", "b": "2", "upload": "real"}


def test_a_file_that_the_application_deleted_does_not_come_back(volume):
    volume.deliver({"inbox.pdf": "1", "app.yml": "a"})
    (volume.content / "inbox.pdf").unlink()
    volume.deliver({"inbox.pdf": "1", "app.yml": "b"})
    assert volume.files() == {"app.yml": "b"}


def test_the_files_policy_follows_the_project_and_keeps_other_files(volume):
    volume.deliver({"a": "1", "removed": "2", "rewritten": "3"}, FILES)
    write_files(volume.content, {"a": "edited", "rewritten": "edited", "log": "lines"})
    volume.deliver({"a": "4", "new": "5"}, FILES)
    assert volume.files() == {"a": "4", "new": "5", "rewritten": "edited", "log": "lines"}


def test_a_seed_fills_only_an_empty_volume(volume):
    prepare_mount_source(volume.root, "content", ROOT)
    volume.deliver({"a": "1"}, SEED)
    volume.deliver({"a": "2", "b": "3"}, SEED)
    assert volume.files() == {"a": "1"}


@pytest.mark.parametrize("policy", [AUTOMATIC, SEED])
def test_an_interrupted_delivery_is_completed(volume, monkeypatch, policy):
    files = {"a": "1", "b": "2", "c": "3"}
    install_file = project_content._install_file

    def fail_at_b(root, name, *arguments):
        if name == "content/b":
            raise OSError("power failure")
        install_file(root, name, *arguments)

    with monkeypatch.context() as patch, pytest.raises(OSError, match="power failure"):  # noqa: PT012
        patch.setattr(project_content, "_install_file", fail_at_b)
        volume.deliver(files, policy)
    assert volume.files() == {"a": "1"}
    volume.deliver(files, policy)
    assert volume.files() == files


def test_a_symlink_in_the_volume_is_never_followed(volume, tmp_path):
    write_files(tmp_path / "outside", {"file": "host"})
    volume.deliver({"directory/file": "1"}, FILES)
    shutil.rmtree(volume.content / "directory")
    (volume.content / "directory").symlink_to(tmp_path / "outside")
    with pytest.raises(OSError, match="symbolic links"):
        volume.deliver({"directory/file": "2"}, FILES)
    assert (tmp_path / "outside/file").read_text() == "host"


@pytest.mark.skipif(os.geteuid() != 0, reason="changes owners")
def test_the_first_writer_that_is_not_root_owns_the_files(volume):
    volume.deliver({"directory/a": "1"})
    prepare_mount_source(volume.root, "content/cache", USER)
    prepare_mount_source(volume.root, "content", Owner(2000, 2000))
    volume.deliver({"directory/a": "2", "directory/b": "3"})
    assert {path.stat().st_uid for path in (volume.content, *volume.content.rglob("*"))} == {USER.uid}


def test_downloaded_uploads_stay_the_applications(volume):
    volume.deliver({".htaccess": "deny"})
    write_files(volume.content, {"photo": "real"})
    volume.deliver({".htaccess": "deny", "photo": "real"})
    volume.deliver({".htaccess": "deny"})
    assert volume.files() == {".htaccess": "deny", "photo": "real"}
    assert has_application_data(volume.root)
