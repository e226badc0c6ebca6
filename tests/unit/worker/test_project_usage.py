"""Tests how a node decides whether an application has written to a project volume."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from common.project_paths import SEED
from common.projectfiles.usage import DELIVERED, TRACKED, UNKNOWN, WRITTEN
from common.protocol.project_files_api import CheckFilesRequest
from tests.harness.project_volume import ProjectVolume, write_files
from worker.api.projects import files as files_api
from worker.volumes import project_usage
from worker.volumes.project_record import RECORD_NAME
from worker.volumes.project_usage import inspect_usage

FILES = {"conf/site": "first", "static/page": "hello"}


@pytest.fixture
def volume(tmp_path) -> ProjectVolume:
    volume = ProjectVolume(tmp_path)
    volume.deploy(FILES)
    return volume


@pytest.mark.parametrize("subpath", ["", "conf", "conf/site", "missing/below"])
def test_mount_points_and_bytecode_are_not_data(volume, subpath):
    (volume.content / "conf/mounted").mkdir()
    write_files(volume.content, {"conf/__pycache__/a.pyc": "code"})
    assert inspect_usage(volume.root, subpath) == TRACKED


@pytest.mark.parametrize("written", [{"conf/site": "other"}, {"conf/marker": ""}, {"conf/.git/HEAD": "main"}])
def test_a_write_affects_only_the_directories_around_it(volume, written):
    write_files(volume.content, written)
    assert [inspect_usage(volume.root, subpath) for subpath in ("", "conf", "static")] == [WRITTEN, WRITTEN, TRACKED]


@pytest.mark.parametrize("name", ["content/conf/site", RECORD_NAME])
def test_a_missing_file_or_record_counts_as_written(volume, name):
    (volume.root / name).unlink()
    assert inspect_usage(volume.root) == WRITTEN


def test_an_untracked_file_is_reported_even_after_a_clone_has_deployed(volume):
    volume.commit()
    volume.deploy({**FILES, "conf/key": "secret"})
    assert inspect_usage(volume.root) == DELIVERED
    volume.clone()
    volume.deploy({**FILES, "conf/site": "second"})
    assert inspect_usage(volume.root) == DELIVERED


def test_seeded_files_belong_to_the_application(tmp_path):
    volume = ProjectVolume(tmp_path)
    volume.deploy(FILES, SEED)
    assert inspect_usage(volume.root) == WRITTEN


@pytest.mark.parametrize("subpath", ["..", "/conf", "link/site"])
def test_a_subpath_must_stay_in_the_volume(volume, subpath):
    (volume.content / "link").symlink_to("conf")
    assert inspect_usage(volume.root, subpath) == UNKNOWN


@pytest.mark.parametrize("limit", ["MAX_PROJECT_PATH_FILES", "MAX_PROJECT_PATH_SIZE"])
def test_a_large_volume_is_not_read(volume, monkeypatch, limit):
    monkeypatch.setattr(project_usage, limit, 2)
    assert inspect_usage(volume.root) == UNKNOWN


async def test_usage_is_unknown_if_the_node_does_not_respond(monkeypatch):
    async def never_respond(*arguments):
        yield await asyncio.Future()

    monkeypatch.setattr(files_api, "post_to_node", never_respond)
    monkeypatch.setattr(files_api, "USAGE_TIMEOUT", 0.01)
    manager = AsyncMock()
    manager.call.return_value = b'{"node_id": "frozen", "host": "node2"}'
    store = files_api.ProjectFileStore(None, None, None, None, manager, None, lambda: "local")
    response = await store.check("shop", CheckFilesRequest(volume="shop_path.app", files={}, usage_of=""))
    assert response.usage == UNKNOWN
