"""Tests with real Git repositories that tracked files follow the checkout, and that untracked ones are protected."""

import shutil
from unittest.mock import patch

import pytest

from common.compose.errors import ComposeError
from common.fs.checkout_identity import CheckoutIdentity
from common.fs.local_git import read_head_commit
from common.project_paths import FILES
from common.projectfiles.checkout import PathCheckout
from tests.harness.project_volume import ProjectVolume, write_files
from worker.volumes import project_content

pytestmark = pytest.mark.needs("git")
SHALLOW = ("--no-local", "--depth=1")


def record_source(volume):
    project = str(volume.checkout.parent)
    volume.paths = volume.paths._replace(commit=read_head_commit(project), clean_directory=project)


def deploy_without_tracking(volume):
    """Deploy as version 0.3.0 did, which did not query Git for the files."""
    repository = volume.checkout.parent / ".git"
    hidden = repository.rename(repository.with_name("hidden"))
    volume.up()
    hidden.rename(repository)
    record_source(volume)


def add_submodule(volume, tmp_path, location):
    theme = ProjectVolume(tmp_path / "theme")
    theme.commit()
    volume.git("submodule", "add", str(theme.checkout.parent), location)
    volume.commit()


@pytest.fixture
def volume(tmp_path, monkeypatch):
    monkeypatch.setattr(project_content, "syncfs", lambda root: None)
    volume = ProjectVolume(tmp_path)
    volume.check_out({"main": "1"})
    volume.commit()
    return volume


@pytest.mark.parametrize("patterns", [["uploads/"], []])
def test_a_test_upload_in_a_clone_deletes_no_deployed_upload(volume, patterns):
    volume.ignore(*patterns)
    volume.commit()
    volume.deploy({"main": "1", "uploads/a/photo": "real"})
    volume.clone()
    notes = volume.deploy({"main": "1", "uploads/local/photo": "test"})
    assert "adding untracked files: ./app/uploads/local/photo" in notes
    volume.deploy({"main": "2"})
    assert volume.files()["uploads/a/photo"] == "real"


def test_tracked_files_that_match_an_ignore_rule_follow_the_commit(volume):
    volume.ignore("/app/**")
    volume.check_out({"index": "home", "debug": "1"})
    volume.commit("app")
    volume.up()
    write_files(volume.content, {"error_log": "warning"})
    volume.check_out({"index": "require cart", "cart": "1"})
    volume.commit("app")
    volume.up()
    assert volume.files() == {"index": "require cart", "cart": "1", "error_log": "warning"}

    write_files(volume.content, {"cart": "edited on the server"})
    with pytest.raises(ComposeError, match=r"would overwrite \./app/cart"):
        volume.deploy({"index": "new", "cart": "2"})


def test_only_replacing_another_checkouts_untracked_file_is_reported(volume):
    volume.ignore("config/")
    volume.commit()
    volume.deploy({"main": "1", "config/db": "first", "config/key": "production"})
    volume.deploy({"main": "1", "config/db": "production", "config/key": "production"})
    assert not volume.warnings

    volume.clone()
    volume.deploy({"main": "2", "config/db": "production"})
    assert not volume.warnings
    volume.deploy({"main": "3", "config/db": "laptop"})
    assert volume.warnings.endswith(": ./app/config/db")
    volume.deploy({"main": "3", "config/db": "laptop again", "config/key": "laptop"})
    assert volume.warnings.endswith(": ./app/config/key")


@pytest.mark.parametrize(("options", "is_reported"), [(SHALLOW, False), ((), True)])
def test_a_ci_job_replaces_its_own_env_file_without_a_warning(volume, options, is_reported):
    volume.ignore(".env")
    volume.commit()
    origin = volume.checkout
    volume.clone(*options)
    volume.deploy({"main": "1", ".env": "BUILD=1"})
    record_source(volume)

    shutil.rmtree(volume.checkout.parent)
    volume.checkout = origin
    volume.clone(*options)
    volume.deploy({"main": "1", ".env": "BUILD=2"})
    assert volume.files()[".env"] == "BUILD=2"
    assert bool(volume.warnings) == is_reported

    volume.clone(*SHALLOW)
    volume.deploy({"main": "1", ".env": "BUILD=laptop"})
    assert volume.warnings.endswith(": ./app/.env")


@pytest.mark.parametrize("commits_deletion", [True, False])
def test_a_file_that_was_committed_after_its_deploy_is_deleted_with_the_checkouts(volume, commits_deletion):
    volume.deploy({"main": "1", "new": "1"})
    volume.commit()
    volume.check_out({"main": "1"})
    if commits_deletion:
        volume.commit()
        volume.clone()
    volume.up()
    assert volume.files() == {"main": "1"}
    assert not volume.warnings


def test_an_untracked_file_is_kept_if_the_history_has_only_another_version(volume):
    for files in ({"main": "1", "db": "example"}, {"main": "1"}):
        volume.check_out(files)
        volume.commit()
    volume.deploy({"main": "1", "db": "production"})
    volume.deploy({"main": "2"})
    assert volume.files() == {"main": "2", "db": "production"}


def test_a_file_that_a_commit_untracks_and_ignores_is_kept(volume):
    volume.check_out({"main": "1", "db": "production"})
    volume.commit()
    volume.up()
    volume.ignore("db")
    volume.git("rm", "--cached", "app/db")
    volume.commit()
    volume.clone()
    volume.deploy({"main": "2"})
    volume.deploy({"main": "3"})
    assert volume.files() == {"main": "3", "db": "production"}


def test_content_files_deletes_the_checkouts_own_untracked_files(volume):
    volume.ignore("*.pem")
    volume.deploy({"main": "1", "scratch": "1", "key.pem": "key"})
    assert "content: files" in volume.deploy({"main": "1"})
    assert len(volume.files()) == 3
    volume.up(FILES)
    assert volume.files() == {"main": "1"}


def test_a_rebuilt_directory_is_delivered_whole_next_to_the_applications_file(volume):
    volume.ignore("dist/")
    volume.commit()
    volume.deploy({"main": "1", "dist/index": "1.js", "dist/1.js": "1"})
    write_files(volume.content, {"dist/settings.js": "generated at startup"})
    volume.clone()
    build = {"main": "1", "dist/index": "2.js", "dist/2.js": "2"}
    volume.deploy(build)
    assert build.items() <= volume.files().items()


@pytest.mark.parametrize("location", ["app/theme", "app"])
def test_a_clone_without_its_submodule_is_refused(volume, tmp_path, location):
    theme = ProjectVolume(tmp_path / "theme")
    theme.check_out({"style": "1"})
    theme.commit()
    volume.git("rm", "-r", "app")
    volume.git("submodule", "add", str(theme.checkout.parent), location)
    volume.commit()
    volume.up()
    volume.clone()
    with pytest.raises(ComposeError, match="git submodule update"):
        volume.up()
    volume.git("submodule", "update", "--init")
    assert not volume.up()


@pytest.mark.parametrize("options", [(), SHALLOW])
def test_an_uninitialized_submodule_is_new_until_it_is_deployed(volume, tmp_path, options):
    volume.up()
    record_source(volume)
    add_submodule(volume, tmp_path, "app/theme")
    volume.clone(*options)
    volume.up()
    assert (volume.unfetched.submodules, volume.unfetched.is_new) == (["./app/theme"], True)

    write_files(volume.checkout, {"main": "2"})
    volume.up()
    assert (volume.unfetched.submodules, volume.unfetched.is_new) == (["./app/theme"], False)


def test_a_newly_mounted_submodule_that_is_not_initialized_is_new(volume, tmp_path):
    volume.paths = volume.paths._replace(volumes=[])
    record_source(volume)
    volume.git("rm", "-r", "app")
    add_submodule(volume, tmp_path, "app")
    volume.clone()
    volume.up()
    assert (volume.unfetched.submodules, volume.unfetched.is_new) == (["./app"], True)


def test_the_first_deploy_after_an_upgrade_deletes_only_what_git_has(volume):
    write_files(volume.checkout, {"upload": "real"})
    (volume.checkout.parent / ".git/info/exclude").write_text("upload")
    deploy_without_tracking(volume)
    for files in ({"main": "2"}, {"renamed": "2"}):
        volume.check_out(files)
        volume.commit()
    volume.up()
    assert volume.files() == {"renamed": "2", "upload": "real"}


@pytest.mark.parametrize("is_same_job", [True, False])
def test_a_shallow_clone_trusts_only_its_own_clean_deploys(volume, is_same_job):
    volume.check_out({"main": "1", "old": "1"})
    volume.commit()
    deploy_without_tracking(volume)
    volume.check_out({"main": "1"})
    volume.commit()
    volume.clone(*SHALLOW)
    if not is_same_job:
        volume.up()
    record_source(volume)
    volume.up()
    assert ("old" not in volume.files()) == is_same_job


@pytest.mark.parametrize("is_followed", [True, False])
def test_a_commit_that_removes_the_directory_deletes_only_its_tracked_files(volume, is_followed):
    volume.deploy({"main": "1", "upload": "real"})
    volume.clone()
    volume.is_followed = is_followed
    volume.deploy({"main": "2"})
    volume.commit()
    volume.git("rm", "-r", "app")
    volume.commit()
    if is_followed:
        volume.clone(*SHALLOW)
    assert "no longer has: ./app/main" in volume.up(FILES)
    assert not volume.up(FILES)
    assert volume.files() == {"upload": "real"}


@pytest.mark.parametrize("is_followed", [True, False])
def test_a_missing_directory_keeps_the_files_of_a_nested_clone(volume, is_followed):
    volume.git("rm", "-r", "app")
    volume.commit()
    write_files(volume.checkout, {"main": "another repository's"})
    volume.git("-C", "app", "init")
    volume.git("-C", "app", "add", "main")
    volume.up()
    volume.clone()
    volume.is_followed = is_followed
    volume.up()
    assert volume.files() == {"main": "another repository's"}


@pytest.mark.parametrize("is_read_only", [True, False])
def test_a_shallow_clone_deletes_the_tracked_files_of_a_removed_directory(volume, is_read_only):
    if is_read_only:
        make_read_only(volume)
    write_files(volume.checkout, {"key": "1", "edited": "1"})
    volume.commit()
    write_files(volume.checkout, {"upload": "real"})
    volume.up()
    edits = {} if is_read_only else {"edited": "by the application"}
    write_files(volume.content, edits)

    shutil.rmtree(volume.checkout)
    volume.ignore("key")
    volume.commit()
    volume.clone(*SHALLOW)
    assert "./app/main" in volume.up()
    volume.up()
    assert volume.files() == {"key": "1", "upload": "real", **edits}


@pytest.mark.parametrize("is_same_job", [True, False])
def test_a_removed_directory_of_an_unknown_repository_is_emptied_only_after_clean_deploys(volume, is_same_job):
    with patch.object(PathCheckout, "locate_repository", return_value=""):
        volume.up()
    shutil.rmtree(volume.checkout)
    volume.ignore()
    volume.commit()
    volume.clone(*SHALLOW)
    if is_same_job:
        record_source(volume)
    volume.up()
    assert ("main" not in volume.files()) == is_same_job


@pytest.mark.parametrize("has_git", [True, False])
def test_a_directory_that_only_the_checkout_lacks_keeps_its_files(volume, has_git):
    volume.up()
    volume.clone(*SHALLOW, "--sparse")
    record_source(volume)
    if not has_git:
        shutil.rmtree(volume.checkout.parent / ".git")
    assert not volume.checkout.exists()
    volume.up()
    assert volume.files() == {"main": "1"}


@pytest.mark.parametrize("options", [(), ("--sparse",)])
def test_a_path_inside_an_uninitialized_submodule_has_not_left_the_commit(volume, tmp_path, options):
    add_submodule(volume, tmp_path, "app/theme")
    volume.clone(*SHALLOW, *options)
    assert not PathCheckout("app/theme/css", str(volume.checkout / "theme/css")).is_absent_from_commit()
    assert PathCheckout("app/other/css", str(volume.checkout / "other/css")).is_absent_from_commit()


def test_a_repository_that_git_cannot_read_deletes_no_untracked_file(volume):
    volume.deploy({"main": "1", "upload": "real"})
    (volume.checkout.parent / ".git/index").write_text("damaged")
    assert "using .gitignore" in volume.deploy({"main": "2"})
    assert volume.files() == {"main": "2", "upload": "real"}


def test_clean_deploys_that_had_only_a_placeholder_prove_nothing_about_uploads(volume):
    volume.check_out({".gitkeep": ""})
    volume.commit()
    write_files(volume.checkout, {"upload": "real"})
    deploy_without_tracking(volume)
    volume.clone(*SHALLOW)
    record_source(volume)
    volume.up()
    assert "upload" in volume.files()


def test_a_read_only_directory_keeps_its_upload_through_an_upgrade_and_its_removal(volume):
    volume.is_read_only = True
    volume.paths = volume.paths._replace(volumes=[])
    write_files(volume.checkout, {"upload": "real"})
    deploy_without_tracking(volume)
    volume.clone(*SHALLOW)
    volume.up()
    record_source(volume)
    recorded = volume.deployed
    volume.up()
    assert volume.deployed == recorded
    assert volume.files() == {"main": "1", "upload": "real"}

    volume.git("rm", "-r", "app")
    volume.commit()
    volume.up()
    assert volume.files() == {"upload": "real"}


def make_read_only(volume, *ignored: str) -> None:
    volume.is_read_only = True
    volume.paths = volume.paths._replace(volumes=[])
    volume.ignore(*ignored)
    volume.commit()


@pytest.mark.parametrize("pattern", ["dist/", "app/dist/*", "*.html", "unrelated"])
def test_read_only_path_loses_the_files_that_its_checkout_withdrew(volume, pattern):
    make_read_only(volume, pattern)
    write_files(volume.checkout, {"dist/index.html": "1", "dist/withdrawn.html": "1"})
    volume.up()
    (volume.checkout / "dist/withdrawn.html").unlink()
    assert "withdrawn.html" in volume.up()
    assert volume.files() == {"main": "1", "dist/index.html": "1"}


def rename_checkout(volume):
    project = volume.checkout.parent
    volume.checkout = project.rename(project.with_name("renamed")) / "app"


def test_renamed_checkout_on_a_renamed_host_withdraws_its_files(volume):
    make_read_only(volume, "dist/")
    write_files(volume.checkout, {"dist/index.html": "1", "dist/withdrawn.html": "1"})
    volume.up()
    rename_checkout(volume)
    (volume.checkout / "dist/withdrawn.html").unlink()
    with patch("socket.gethostname", return_value="renamed"):
        volume.up()
    assert volume.files() == {"main": "1", "dist/index.html": "1"}


def test_copied_checkout_cannot_withdraw_the_files_of_the_original(volume):
    make_read_only(volume, "keys/")
    write_files(volume.checkout, {"keys/old": "1"})
    volume.up()
    copy = shutil.copytree(volume.checkout.parent, volume.checkout.parent.with_name("copy"))
    write_files(volume.checkout, {"keys/new": "1"})
    volume.up()
    volume.checkout = copy / "app"
    volume.up()
    assert volume.files() == {"main": "1", "keys/old": "1", "keys/new": "1"}


@pytest.mark.parametrize("is_first_sender", [True, False])
def test_checkout_keeps_the_files_that_it_delivered_with_0_5_0(volume, is_first_sender):
    make_read_only(volume, "dist/")
    if not is_first_sender:
        volume.up()
    write_files(volume.checkout, {"dist/index.html": "1"})
    with patch.object(CheckoutIdentity, "id", CheckoutIdentity(str(volume.checkout.parent)).legacy_sender_id):
        volume.up()

    write_files(volume.checkout, {"dist/index.html": "2"})
    volume.up()
    assert not volume.warnings

    rename_checkout(volume)
    (volume.checkout / "dist/index.html").rename(volume.checkout / "dist/home.html")
    volume.up()
    assert volume.files() == {"main": "1", "dist/home.html": "2"}


def deploy_without_checkout_id(volume):
    with patch.object(CheckoutIdentity, "id", ""):
        deploy_without_tracking(volume)


@pytest.mark.parametrize(
    ("deploy_first", "deploy_clone"),
    [
        (ProjectVolume.up, ProjectVolume.up),
        (deploy_without_checkout_id, ProjectVolume.up),
        (ProjectVolume.up, deploy_without_checkout_id),
    ],
)
def test_read_only_path_keeps_the_files_of_another_checkout(volume, deploy_first, deploy_clone):
    make_read_only(volume, "uploads/")
    write_files(volume.checkout, {"uploads/real": "1"})
    deploy_first(volume)
    volume.clone()
    for version in "12":
        write_files(volume.checkout, {"uploads/test": version})
        deploy_clone(volume)
    assert volume.files() == {"main": "1", "uploads/real": "1", "uploads/test": "2"}


def test_read_only_path_keeps_its_key_after_git_clean_and_a_build(volume):
    make_read_only(volume, "*.pem", "dist/")
    write_files(volume.checkout, {"key.pem": "1", "dist/old": "1"})
    volume.up()
    volume.git("clean", "-fdx")
    write_files(volume.checkout, {"dist/new": "1"})
    volume.up()
    assert volume.files() == {"main": "1", "key.pem": "1", "dist/new": "1"}


def test_rebuilt_read_only_directory_loses_the_files_from_before_an_upgrade(volume):
    make_read_only(volume, "dist/")
    write_files(volume.checkout, {"dist/old": "1"})
    deploy_without_checkout_id(volume)
    (volume.checkout / "dist/old").rename(volume.checkout / "dist/new")
    volume.up()
    assert volume.files() == {"main": "1", "dist/new": "1"}


def test_lfs_pointer_is_reported(volume):
    write_files(
        volume.checkout, {"logo": f"version https://git-lfs.github.com/spec/v1\noid sha256:{'a' * 64}\nsize 9\n"}
    )
    volume.up()
    assert volume.unfetched.pointers == ["./app/logo"]


def test_a_deploy_reports_that_a_deleted_file_stays_mounted(volume):
    shutil.rmtree(volume.checkout)
    volume.checkout.write_text("setting=1")
    volume.commit()
    volume.up()
    volume.checkout.unlink()
    volume.commit()
    assert "./app is not in this commit, but stays deployed" in volume.up()
    assert volume.content.read_text() == "setting=1"
