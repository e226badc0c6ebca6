"""Tests container lookup by name and ID, and the on-disk state after a crash at each step."""

from datetime import UTC, datetime
from pathlib import Path

import pytest

from common.errors import Conflict, InvalidArgument, NotFound
from common.model.container import ContainerConfig, HostConfig
from common.settings import Settings
from common.text.random_names import random_name
from worker.engine.container.container import Container
from worker.engine.container.index import ContainerIndex
from worker.engine.container.record import ContainerRecord, ContainerState, MountPoint
from worker.engine.container.store import ContainerStore, IncompleteContainer

NOW = datetime(2024, 1, 1, tzinfo=UTC)


@pytest.fixture
def disk(tmp_path: Path) -> ContainerStore:
    made = ContainerStore(Settings(root=tmp_path / "root", state=tmp_path / "state"))
    made.create_dirs()
    return made


def make_record(id: str, name: str) -> ContainerRecord:
    mounts = (MountPoint(type="volume", name="v", destination="/v", anonymous=True),)
    return ContainerRecord(
        id=id, name=name, created=NOW, image="", image_id="", config=ContainerConfig(), host=HostConfig(), mounts=mounts
    )


async def test_lookup_by_name_id_or_unique_prefix(disk: ContainerStore) -> None:
    index = ContainerIndex()
    one, two = (
        Container(make_record(id, name), ContainerState(), disk)
        for id, name in (("ab" * 32, "one"), ("ac" * 32, "two"))
    )
    index.add(one)
    index.add(two)
    for ref in ("one", "/one", "ab" * 32, "ab"):
        assert index.get(ref) is one
    with pytest.raises(InvalidArgument, match="multiple IDs"):
        index.get("a")
    for ref in ("", "three", "/", "../one"):
        with pytest.raises(NotFound, match=f"No such container: {ref}"):
            index.get(ref)
    index.remove(one)
    with pytest.raises(NotFound):
        index.get("one")


def test_name_is_reserved_until_failure_or_release() -> None:
    index = ContainerIndex()
    with index.reserve_name("/web", "1") as name:
        assert name == "web"
        with pytest.raises(Conflict, match='"/web" is already in use by container "1"'), index.reserve_name("web", "2"):
            pass
    with pytest.raises(ZeroDivisionError), index.reserve_name("other", "3"):
        raise ZeroDivisionError
    with index.reserve_name("other", "4"):
        pass
    index.release_name("other")
    for bad in ("x", "", "-web", "a b", "a/b", "w" * 300):
        with pytest.raises(InvalidArgument), index.reserve_name(bad, "5"):
            pass


def test_random_names_are_valid() -> None:
    index = ContainerIndex()
    for attempt in range(5):
        with index.reserve_name(random_name(attempt), str(attempt)):
            pass


async def test_disk_state_is_recoverable_after_each_step(disk: ContainerStore) -> None:
    half, whole = make_record("1" * 64, "half"), make_record("2" * 64, "whole")
    disk.save_draft(half)
    assert list(disk.load_containers()) == []
    assert list(disk.find_incomplete()) == [IncompleteContainer(half.id, half, volumes=True)]
    disk.save_draft(whole)
    await disk.commit(whole.id)
    disk.save_state(whole.id, ContainerState(exit_code=3))
    assert list(disk.load_containers()) == [(whole, ContainerState(exit_code=3))]
    disk.mark_removing(whole.id, volumes=False)
    disk.mark_removing(whole.id, volumes=False)
    assert list(disk.find_incomplete()) == [
        IncompleteContainer(half.id, half, volumes=True),
        IncompleteContainer(whole.id, whole, volumes=False),
    ]
    disk.remove(whole.id)
    disk.remove(half.id)
    disk.bundle_dir("3" * 64).mkdir()
    assert list(disk.find_incomplete()) == [IncompleteContainer("3" * 64)]


async def test_removal_marker_records_whether_to_remove_volumes(disk: ContainerStore) -> None:
    web = make_record("1" * 64, "web")
    disk.save_draft(web)
    await disk.commit(web.id)
    disk.mark_removing(web.id, volumes=True)
    assert list(disk.find_incomplete()) == [IncompleteContainer(web.id, web, volumes=True)]


async def test_corrupt_record_is_neither_loaded_nor_cleaned_up(disk: ContainerStore) -> None:
    disk.save_draft(make_record("1" * 64, "web"))
    await disk.commit("1" * 64)
    (disk.container_dir("1" * 64) / "container.json").write_text("{")
    assert list(disk.load_containers()) == []
    assert list(disk.find_incomplete()) == []


async def test_truncated_state_file_loads_as_default_state(disk: ContainerStore) -> None:
    disk.save_draft(make_record("1" * 64, "web"))
    await disk.commit("1" * 64)
    (disk.container_dir("1" * 64) / "state.json").write_text('{"status": "run')
    assert [state for _, state in disk.load_containers()] == [ContainerState()]
