"""Tests that a path takes its files along when it leaves the volume of the whole project."""

import shutil
import sqlite3
from contextlib import closing

import pytest

from common.projectfiles.listing import EMPTY_DIRECTORY
from common.projectfiles.usage import DELIVERED, is_unwritten
from tests.harness.project_volume import ProjectVolume, read_files, write_files
from worker.volumes import project_content, project_split
from worker.volumes.project_split import PathSplit, begin_split, copy_split_files
from worker.volumes.project_usage import inspect_usage

NAME = "shop_path.data"
ASIDE = ".shoal-conflicts"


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
    assert data.files() == {"db": "newer", "upload": "late", f"{ASIDE}/db": "old", f"{ASIDE}/db-wal": "old"}
    assert root.files()["data/db"] == "old"

    (root.content / "data/db-wal").unlink()
    write_files(root.content, {"data/db": "closed"})
    start_task(root, data)
    assert read_files(data.content / ASIDE) == {"db": "closed"}

    shutil.rmtree(data.content / ASIDE)
    start_task(root, data)
    assert data.files() == {"db": "newer", "upload": "late"}


def test_a_volume_from_another_node_receives_the_files_that_it_covers(root, data):
    data.deploy({})
    write_files(root.content, {"data/upload": "late"})
    begin_split(root.root, data.root, NAME, PathSplit("data"), ["data"])
    copy_split_files(root.root, data.root, NAME)
    assert data.files() == {"upload": "late"}


@pytest.mark.parametrize("earlier", [{}, {"code": "1", "lib/deleted": "1"}])
def test_a_rollback_restores_a_paths_files_from_the_whole_project_and_keeps_its_data(root, data, earlier):
    root.deploy({"main": "1", "database": "1"} | {f"data/{name}": text for name, text in earlier.items()})
    start_task(root, data, {"code": "2", "added": "2"})
    write_files(data.content, {"upload": "new"})
    root.deliver_to(data, "data")
    assert data.files() == {**earlier, "upload": "new"}

    data.deploy(earlier)
    redeployed = data.deployed
    data.deploy({"code": "3"})
    assert data.files() == {"code": "3", "upload": "new"}
    assert bool(redeployed.image) == bool(earlier)


def test_a_moved_volume_receives_nothing_from_its_old_path(root, data):
    start_task(root, data)
    begin_split(root.root, data.root, NAME, PathSplit("data"), ["var/data"])
    write_files(root.content, {"data/unrelated": "1"})
    start_task(root, data)
    assert data.files() == {}


def test_a_missing_mount_point_is_created(root, data):
    data.deploy({})
    project_split.create_mount_point(root.root, data.root, "var/data")
    assert (root.content / "var/data").is_dir()


@pytest.mark.parametrize("tracked", [{}, {"config": "1"}])
def test_an_untracked_file_can_be_updated_after_a_clone_has_added_its_path(root, data, tracked):
    root.deploy({"data/key": "1"})
    data.ignore("key")
    start_task(root, data, tracked)
    first = data.deployed
    assert inspect_usage(data.root) == DELIVERED

    data.deploy({**tracked, "key": "2"})
    assert data.files()["key"] == "2"
    data.roll_back(first)
    assert "key" in data.files()


def test_old_tasks_keep_the_files_of_a_new_path(root):
    root.deploy({"main": "1", "src/code": "1"})
    root.nested = {"src": EMPTY_DIRECTORY}
    assert "deleting" not in root.deploy({"main": "2", "src/code": "2"})
    assert root.files() == {"main": "2", "src/code": "1"}

    root.nested = {}
    root.deploy({"main": "3"})
    assert root.files() == {"main": "3"}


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


def connect(directory, journal_mode):
    directory.mkdir(exist_ok=True)
    database = sqlite3.connect(directory / "db", isolation_level=None)
    database.executescript(f"PRAGMA journal_mode={journal_mode}; CREATE TABLE IF NOT EXISTS rows (name)")
    return closing(database)


@pytest.mark.parametrize(("journal_mode", "expected"), [("wal", ["new"]), ("delete", ["old", "new"])])
def test_a_new_task_keeps_its_open_database_when_the_old_task_stops(root, data, journal_mode, expected):
    with connect(root.content / "data", journal_mode) as old:
        start_task(root, data)
        with connect(data.content, journal_mode) as new:
            old.execute("INSERT INTO rows VALUES ('old')")
            old.close()
            copy_split_files(root.root, data.root, NAME)
            new.execute("INSERT INTO rows VALUES ('new')")

    with connect(data.content, journal_mode) as restarted:
        assert [name for (name,) in restarted.execute("SELECT name FROM rows")] == expected


@pytest.mark.parametrize(("old", "new"), [("db-wal", "db"), ("db", "db-wal")])
def test_a_database_never_gets_the_journal_of_another_version(root, data, old, new):
    write_files(root.content, {"data/db": "1"})
    start_task(root, data)
    write_files(data.content, {new: "newer"})
    write_files(root.content, {f"data/{old}": "old", "data/db2": "unrelated"})
    assert start_task(root, data) == ["content/db"]
    aside = {f"{ASIDE}/db": "1", f"{ASIDE}/{old}": "old"}
    assert data.files() == {"db": "1", new: "newer", "db2": "unrelated", **aside}


def test_a_new_task_keeps_writing_to_its_open_file(root, data):
    write_files(root.content, {"data/log": "1"})
    start_task(root, data)
    with (data.content / "log").open("a") as log:
        write_files(root.content, {"data/log": "12"})
        copy_split_files(root.root, data.root, NAME)
        log.write("3")
    assert data.files() == {"log": "123"}
