"""Tests that a node updates a project's files in a volume without touching the application's data."""

import errno
import json
import os
import shutil
from types import SimpleNamespace

import pytest

from common.compose.errors import ComposeError
from common.project_paths import AUTOMATIC, FILES, SEED
from common.projectfiles import generation
from common.projectfiles.gitignore import IgnoreRules
from common.projectfiles.manifest import FilesManifest
from tests.harness.project_volume import ProjectVolume, read_files, write_files
from worker.volumes import project_content
from worker.volumes.project_access import NOBODY, find_application_accounts, grant_volume_access
from worker.volumes.project_content import Owner, prepare_mount_source
from worker.volumes.project_record import has_application_data


@pytest.fixture
def volume(tmp_path, monkeypatch):
    monkeypatch.setattr(project_content, "syncfs", lambda root: None)
    return ProjectVolume(tmp_path)


def test_source_files_follow_the_project_next_to_the_applications_files(volume):
    volume.deploy({"a": "1", "old/b": "2", "logo": "\0one", "swap": "file", "back/inner": "directory"})
    write_files(volume.content, {"app.log": "lines"})
    updated = {"a": "3", "new/c": "4", "logo": "\0two", "swap/inner": "directory", "back": "file"}
    notes = volume.deploy(updated)
    assert notes == "deleting files that the project no longer has: ./app/back/inner, ./app/old/b, ./app/swap"
    assert volume.files() == {**updated, "app.log": "lines"}
    assert not (volume.content / "old").exists()


def test_the_last_file_of_a_directory_is_deleted(volume):
    volume.deploy({"broken.conf": "1"})
    volume.deploy({})
    assert volume.files() == {}


@pytest.mark.parametrize("name", ["config", "upload"])
def test_a_different_version_of_the_applications_file_stops_the_deploy(volume, name):
    volume.deploy({"config": "1"})
    write_files(volume.content, {name: "real"})
    with pytest.raises(ComposeError, match=f"would overwrite ./app/{name}"):
        volume.deploy({"config": "1", name: "fake"})
    assert f"because of `content: files`: ./app/{name}" in volume.deploy({"config": "1", name: "fake"}, FILES)
    assert volume.files()[name] == "fake"


def test_downloaded_uploads_stay_the_applications(volume):
    volume.deploy({".htaccess": "deny"})
    write_files(volume.content, {"photo": "real", "log": "1"})
    volume.deploy(volume.files())
    write_files(volume.content, {"log": "12"})
    volume.deploy({".htaccess": "allow", "photo": "real", "log": "1"})
    volume.deploy({".htaccess": "deny"})
    assert volume.files() == {".htaccess": "deny", "photo": "real", "log": "12"}


@pytest.mark.parametrize("policy", [AUTOMATIC, FILES])
def test_ignored_test_data_is_skipped_without_a_restart(volume, policy):
    volume.ignore("data.json", "uploads/")
    volume.deploy({"app.py": "1"}, policy)
    before = volume.deployed
    write_files(volume.content, {"data.json": "real", "uploads/a": "real"})
    notes = volume.deploy({"app.py": "1", "data.json": "fake", "uploads/b": "fake"}, policy)
    assert notes.endswith(": ./app/data.json, ./app/uploads/b")
    assert volume.deployed == before


def test_a_clone_keeps_ignored_files_and_only_content_files_deletes_stale_output(volume):
    volume.ignore("*.pem", "vendor/", "dist/")
    volume.deploy({"app.py": "1", "key.pem": "key", "vendor/lib": "lib", "dist/1.js": "1"})
    before = volume.deployed
    assert volume.deploy({"app.py": "1"}).endswith("./app/dist, ./app/key.pem, ./app/vendor")
    assert volume.deployed == before
    volume.clone()
    volume.deploy({"app.py": "2", "dist/2.js": "2"})
    assert "dist/1.js" in volume.files()
    volume.deploy({"app.py": "2", "dist/3.js": "3"}, FILES)
    assert volume.files() == {"app.py": "2", "key.pem": "key", "vendor/lib": "lib", "dist/3.js": "3"}


def test_a_rollback_removes_an_ignored_file_but_a_clone_of_the_old_commit_does_not(volume):
    volume.ignore("local.conf")
    volume.deploy({"a": "1"})
    first = volume.deployed
    volume.deploy({"a": "2", "local.conf": "new"})
    volume.deploy({"a": "1"})
    assert volume.files() == {"a": "1", "local.conf": "new"}
    volume.roll_back(first)
    assert volume.files() == {"a": "1"}


@pytest.mark.parametrize(
    ("rules", "root"),
    [
        ({"": "*.log\n!logs/"}, "content/logs/a.log"),
        ({"": "/web/"}, "content"),
        ({"web": "app/logs/**"}, "content/logs/a.log"),
        ({"web/app": "logs/\r\n!a.log"}, "content/logs"),
        ({"": "*.log", "web/app/logs": "!a.log"}, ""),
        ({"": "/logs\n!\n# a.log\na.log/"}, ""),
    ],
)
def test_ignore_rules_follow_git(rules, root):
    assert IgnoreRules(FilesManifest("web/app", rules)).find_root("content/logs/a.log") == root


@pytest.mark.parametrize("earlier", [{}, {"logo": "deployed before the path became data"}])
@pytest.mark.needs("root")
def test_a_rollback_to_a_generation_without_files_removes_only_those_delivered_since(volume, earlier):
    volume.deploy(earlier)
    project_content.deliver_no_files(volume.root, is_rollback=False)
    volume.deploy({**earlier, "broken.conf": "1"})
    write_files(volume.content, {"upload": "real"})
    project_content.deliver_no_files(volume.root, is_rollback=True)
    assert volume.files() == {**earlier, "upload": "real"}


def test_a_record_of_0_2_0_allows_updates_but_no_deletions(volume):
    volume.deploy({"code": "1", "photo": "real"})
    path = volume.root / "delivered.json"
    record = json.loads(path.read_text())
    path.write_text(json.dumps({"image": record["image"], "files": record["files"]}))
    volume.deploy({"code": "2", "photo": "real"})
    assert volume.deploy({"other": "3"}).endswith("`shoal compose exec`): ./app/photo")
    assert volume.files() == {"other": "3", "photo": "real"}


def test_a_file_that_the_application_deleted_does_not_come_back(volume):
    volume.deploy({"inbox.pdf": "1", "app.yml": "a"})
    (volume.content / "inbox.pdf").unlink()
    volume.deploy({"inbox.pdf": "1", "app.yml": "b"})
    assert volume.files() == {"app.yml": "b"}


@pytest.mark.needs("root")
def test_a_seed_fills_only_an_empty_volume_and_becomes_the_applications(volume):
    volume.start_task()
    volume.deploy({"a": "1"}, SEED)
    volume.deploy({"b": "2"})
    volume.deploy({"a": "3", "c": "4"}, SEED)
    assert volume.files() == {"a": "1", "b": "2"}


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
        volume.deploy(files, policy)
    assert volume.files() == {"a": "1"}
    volume.start_task()
    assert volume.files() == files
    assert has_application_data(volume.root) == (policy == SEED)


def test_files_are_flushed_before_they_are_installed_and_before_they_are_recorded(volume, monkeypatch):
    volume.deploy({"a": "old"})
    before = read_files(volume.root)
    flushed = []
    monkeypatch.setattr(project_content, "syncfs", lambda root: flushed.append(read_files(volume.root)))
    volume.deploy({"a": "new"})
    staged, installed = flushed
    assert staged == {**before, "incoming/0": "new"}
    assert installed["content/a"] == "new"
    assert installed["delivered.json"] == before["delivered.json"]


def test_a_full_disk_changes_nothing(volume, monkeypatch):
    volume.deploy({"a": "1", "b": "2"})
    before = read_files(volume.root)

    def fail(root):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(project_content, "syncfs", fail)
    with pytest.raises(OSError, match="No space"):
        volume.deploy({"a": "3"})
    assert read_files(volume.root) == before


def test_files_that_the_application_writes_during_a_delivery_are_left_alone(volume, monkeypatch):
    volume.deploy({"updated": "1", "deleted": "1"})
    written = dict.fromkeys(("updated", "deleted", "added"), "real")
    writes = iter([written, {}])
    monkeypatch.setattr(project_content, "syncfs", lambda root: write_files(volume.content, next(writes)))
    volume.deploy({"updated": "2", "added": "2"})
    assert volume.files() == written


def test_a_symlink_in_the_volume_is_never_followed(volume, tmp_path):
    write_files(tmp_path / "outside", {"file": "1"})
    volume.deploy({"directory/file": "1"}, FILES)
    volume.check_out({"directory/file": "2"})
    volume.send(FILES)
    shutil.rmtree(volume.content / "directory")
    (volume.content / "directory").symlink_to(tmp_path / "outside")
    volume.start_task()
    assert (tmp_path / "outside/file").read_text() == "1"


def deploy_with_owners(volume: ProjectVolume, owners: dict[str, int], policy: str = AUTOMATIC) -> None:
    volume.check_out({"code": "1", "storage/a": "2"})
    for name, uid in owners.items():
        os.chown(volume.checkout / name, uid, uid)
    volume.send(policy)
    volume.start_task()


@pytest.mark.needs("root")
@pytest.mark.parametrize("policy", [AUTOMATIC, SEED])
def test_numeric_owners_are_kept(volume, policy):
    owners = {".": 1000, "code": 1000, "storage": 33, "storage/a": 33}
    deploy_with_owners(volume, owners, policy)
    assert {name: (volume.content / name).stat().st_uid for name in owners} == owners


@pytest.mark.needs("root")
@pytest.mark.parametrize("checkout_uid", [0, 1000])
def test_the_first_writer_that_is_not_root_owns_the_files(volume, checkout_uid):
    deploy_with_owners(volume, dict.fromkeys((".", "code", "storage", "storage/a"), checkout_uid))
    prepare_mount_source(volume.root, "content/cache", Owner(999, 999))
    prepare_mount_source(volume.root, "content", Owner(2000, 2000))
    volume.deploy({"storage/a": "3", "storage/b": "4"})
    assert {path.stat().st_uid for path in (volume.content, *volume.content.rglob("*"))} == {999}


@pytest.mark.needs("root")
@pytest.mark.parametrize("platform", ["darwin", "win32"])
def test_every_user_can_write_to_the_directories_of_a_client_without_owners(volume, monkeypatch, platform):
    monkeypatch.setattr(generation, "sys", SimpleNamespace(platform=platform))
    volume.deploy({"storage/a": "1"})
    assert (volume.content / "storage").stat().st_mode & 0o777 == 0o777


@pytest.mark.parametrize(
    ("users", "expected"),
    [
        ({"root": 0, "www-data": 33, "postgres": 999, "messagebus": 100, "systemd-network": 998}, [999]),
        ({"root": 0, "www-data": 33, "nobody": 65534}, [33]),
        ({"root": 0, "daemon": 2}, [65534]),
        ({"nginx": 101, "app": 1000}, [101, 1000]),
    ],
)
def test_application_accounts_exclude_those_of_the_distribution(tmp_path, users, expected):
    write_files(tmp_path, {"etc/passwd": "\n".join(f"{name}:x:{uid}:{uid}" for name, uid in users.items())})
    assert [account.uid for account in find_application_accounts(tmp_path)] == expected


@pytest.mark.needs("root")
@pytest.mark.parametrize(
    ("platform", "uids", "expected"),
    [
        ("linux", [70], (0, 0o600)),
        ("darwin", [70], (70, 0o600)),
        ("darwin", [NOBODY.uid, 70, NOBODY.uid], (70, 0o600)),
        ("darwin", [70, 33], (70, 0o644)),
        ("darwin", [70, 0, 33], (0, 0o600)),
    ],
)
def test_a_private_file_without_an_owner_is_shared_only_among_several_accounts(
    volume, monkeypatch, platform, uids, expected
):
    monkeypatch.setattr(generation, "sys", SimpleNamespace(platform=platform))
    volume.check_out({"key": "secret"})
    (volume.checkout / "key").chmod(0o600)
    volume.send()
    volume.start_task()
    for uid in uids:
        grant_volume_access(volume.root, [Owner(uid, uid)] if uid else [], is_writer=True)
    status = (volume.content / "key").stat()
    assert (status.st_uid, status.st_mode & 0o777) == expected

    prepare_mount_source(volume.root, "content", Owner(999, 999))
    assert (volume.content / "key").stat().st_uid == 999
