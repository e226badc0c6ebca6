"""Tests that a path takes its files along when it leaves the volume of the whole project."""

import pytest

from common.projectfiles.usage import is_unwritten
from tests.harness.project_volume import ProjectVolume, write_files
from worker.volumes import project_content, project_split
from worker.volumes.project_split import PathSplit, begin_split, copy_split_files
from worker.volumes.project_usage import inspect_usage

NAME = "shop_path.data"


@pytest.fixture
def root(tmp_path, monkeypatch):
    for module in (project_content, project_split):
        monkeypatch.setattr(module, "syncfs", lambda root: None)
    volume = ProjectVolume(tmp_path / "root")
    volume.ignore("key")
    volume.deploy({"main": "1"})
    return volume


@pytest.fixture
def data(tmp_path):
    return ProjectVolume(tmp_path / "data")


def start_task(root, data, files=None):
    begin_split(root.root, data.root, NAME, PathSplit("data", needs_delivered_files=True))
    data.deploy(files or {})
    return copy_split_files(root.root, data.root, NAME)


def test_only_the_files_that_a_commit_deleted_stay_behind(root, data):
    root.deploy({f"data/{name}": "1" for name in ("key", "deleted", "updated", "edited", "ignored")})
    write_files(root.content, {"data/edited": "late", "data/new/upload": "late"})
    before = root.files()
    data.ignore("ignored")
    start_task(root, data, {"updated": "2", "edited": "1"})
    assert data.files() == {"key": "1", "ignored": "1", "updated": "2", "edited": "late", "new/upload": "late"}
    assert root.files() == before


def test_changes_of_an_old_task_follow_and_deleted_files_do_not_return(root, data):
    write_files(root.content, {"data/db": "1", "data/db-journal": "1", "data/job": "1"})
    start_task(root, data)
    (data.content / "job").unlink()
    (root.content / "data/db-journal").unlink()
    write_files(root.content, {"data/db": "committed"})
    assert start_task(root, data) == []
    assert data.files() == {"db": "committed"}


def test_a_file_that_changed_in_both_volumes_keeps_both_versions(root, data):
    start_task(root, data)
    write_files(data.content, {"db": "newer"})
    write_files(root.content, {"data/db": "old", "data/db-wal": "old", "data/upload": "late"})
    assert start_task(root, data) == ["content/db"]
    assert data.files() == {"db": "newer", "upload": "late"}
    assert root.files()["data/db"] == "old"


def test_an_existing_volume_receives_nothing(root, data):
    data.deploy({})
    write_files(root.content, {"data/hidden": "1"})
    start_task(root, data)
    assert data.files() == {}


def test_links_are_copied_but_not_followed(root, data, tmp_path):
    outside = tmp_path / "outside"
    outside.mkdir()
    start_task(root, data)
    (data.content / "uploads").symlink_to(outside)
    write_files(root.content, {"data/uploads/file": "1"})
    (root.content / "data/link").symlink_to(outside)
    start_task(root, data)
    assert (data.content / "link").readlink() == outside
    assert not any(outside.iterdir())


def test_a_path_that_is_a_link_may_have_data_elsewhere(root):
    (root.checkout / "data").symlink_to("storage")
    root.up()
    write_files(root.content, {"storage/upload": "1"})
    assert not is_unwritten(inspect_usage(root.root, "data"))
