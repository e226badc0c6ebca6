"""Tests which volume a path gets after a mount of the whole project was deployed."""

import pytest

from common.compose.errors import ComposeError
from common.projectfiles.deployed import DeployedPaths, data_mounts
from common.projectfiles.usage import DELIVERED, TRACKED, UNKNOWN, USAGE_FIELD, WRITTEN
from tests.harness.path_plans import after, checkout, mounts_of, plan, sent

APP = {"app": [".:/app"]}
DB = {"db": ["./data:/data"]}
OWN = {"/data": "path.data content"}
SHARED = {"/data": "path. content/data"}


def reporting(usage):
    return lambda request: {"Usage": usage if request.get(USAGE_FIELD) else WRITTEN}


@pytest.fixture
def deployed(tmp_path):
    return after(plan(checkout(tmp_path, APP, {"README": "1"})))


@pytest.mark.parametrize("usage", [TRACKED, DELIVERED])
def test_an_unwritten_path_gets_its_own_volume_and_settings(tmp_path, deployed, usage):
    checkout(tmp_path, APP | DB, extra="x-shoal: {paths: {./data: {copies: 1}}}")
    first = plan(tmp_path, deployed, check=reporting(usage))
    assert mounts_of(first, "db") == OWN
    assert mounts_of(first, "app") == {"/app": "path. content", "/app/data": "path.data content"}

    (tmp_path / "README").write_text("2")
    assert plan(tmp_path, after(first)).project["services"]["db"] == first.project["services"]["db"]


@pytest.mark.parametrize("usage", [WRITTEN, UNKNOWN])
def test_a_path_that_may_have_data_shares_the_volume_from_then_on(tmp_path, deployed, usage):
    first = plan(checkout(tmp_path, APP | DB), deployed, check=reporting(usage))
    assert mounts_of(first, "db") == SHARED
    after_down = DeployedPaths(volumes=["."], former_mounts=[*data_mounts(first.project)])
    for state in (after(first), after_down):
        assert mounts_of(plan(tmp_path, state, check=reporting(TRACKED)), "db") == SHARED


@pytest.mark.parametrize("options", [{"only": ["db"]}, {"keeps_deployed_files": True}])
def test_a_path_is_shared_with_a_service_that_keeps_its_mounts(tmp_path, deployed, options):
    result = plan(checkout(tmp_path, APP | DB), deployed, check=reporting(TRACKED), **options)
    assert mounts_of(result, "db") == SHARED


def test_narrowing_the_mount_to_an_unwritten_path_is_not_a_rename(tmp_path, deployed):
    result = plan(checkout(tmp_path, {"app": ["./data:/app/data"]}), deployed, check=reporting(TRACKED))
    assert mounts_of(result, "app") == {"/app/data": "path.data content"}
    assert sent(result) == {}


def test_a_former_mount_sends_only_the_paths_that_share_its_volume(tmp_path, deployed):
    files = {"var/data/a": "1", "var/other": "1", ".gitignore": "*.log"}
    first = plan(checkout(tmp_path, {"db": ["./var/data:/data"]}, files), deployed)
    assert sent(first) == {".": ["content", "content/var", "content/var/data", "content/var/data/a"]}
    assert "content/README" in first.deliveries[0].manifest.kept
    assert first.deliveries[0].manifest.ignore_files == {"": "*.log"}

    (tmp_path / "README").write_text("2")
    assert plan(tmp_path, after(first)).project == first.project


def test_a_path_is_shared_with_a_deployed_service_of_an_inactive_profile(tmp_path, deployed):
    checkout(tmp_path, DB, extra="  app: {image: app, profiles: [web], volumes: ['.:/app']}")
    assert mounts_of(plan(tmp_path, deployed, check=reporting(TRACKED)), "db") == SHARED


def test_a_partial_deploy_accepts_the_settings_of_a_new_path(tmp_path, deployed):
    checkout(tmp_path, APP | DB, extra="x-shoal: {paths: {./data: {copies: 1}}}")
    assert mounts_of(plan(tmp_path, deployed, ["db"], check=reporting(TRACKED)), "db") == OWN


def test_a_path_can_move_inside_the_mounted_project(tmp_path):
    deployed = after(plan(checkout(tmp_path, APP | DB)))
    checkout(tmp_path, APP | {"db": ["./var/db:/data"]}, extra="x-shoal: {paths: {./var/db: {moved_from: ./data}}}")
    moved = plan(tmp_path, deployed, check=lambda request: {"Usage": WRITTEN})
    assert mounts_of(moved, "app") == {"/app": "path. content", "/app/var/db": "path.data content"}


def test_a_reverted_commit_keeps_later_data_mounted(tmp_path, deployed):
    added = plan(checkout(tmp_path, APP | DB), deployed, check=reporting(TRACKED))
    reverted = plan(checkout(tmp_path, APP), after(added), check=reporting(WRITTEN))
    assert mounts_of(reverted, "app") == {"/app": "path. content", "/app/data": "path.data content"}


@pytest.mark.parametrize("mounts", [[], ["./storage:/app/storage"]])
def test_a_mount_of_the_project_does_not_hide_a_rename(tmp_path, mounts):
    deployed = after(plan(checkout(tmp_path, {"app": [".:/app", "./data:/app/storage"]})))
    checkout(tmp_path, {"app": [".:/app", *mounts]})
    with pytest.raises(ComposeError, match="would start without the data of"):
        plan(tmp_path, deployed, check=reporting(TRACKED))
