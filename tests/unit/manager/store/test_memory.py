"""The store holds very many tasks, so they share equal values, and a snapshot needs little memory beyond its own size."""

import tracemalloc

import msgspec
import pytest
from msgspec.structs import replace

from common.model import Task, TaskState, Version
from manager.store.base import PutObject
from manager.store.codec import decode_snapshot, encode_snapshot
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store
from manager.store.unknown_fields import PreservedUnknownFields


def make_tasks(count: int) -> list[Task]:
    return [Task(id=f"{n:025}", name=f"web.{n}.{n:025}", spec_version=Version(index=7)) for n in range(count)]


async def test_tasks_and_their_versions_share_equal_values() -> None:
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([*map(PutObject, make_tasks(2))])
        old, sibling = store.view().all(Task)
        await store.commit([PutObject(replace(old, desired_state=TaskState.RUNNING))])
        new = store.view().get(Task, old.id)
    assert new is not None
    assert new.id is old.id
    assert new.name is old.name
    assert new.spec_version is sibling.spec_version


def test_snapshot_needs_little_more_memory_than_its_size() -> None:
    tasks = make_tasks(2000)
    tracemalloc.start()
    try:
        size = len(encode_snapshot(1, tasks, PreservedUnknownFields()))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 1.3 * size


@pytest.mark.parametrize("count", [0, 15, 16])  # the array header grows at 16
def test_snapshot_is_ordinary_messagepack(count: int) -> None:
    tasks = make_tasks(count)
    data = encode_snapshot(3, tasks, PreservedUnknownFields())
    assert data == msgspec.msgpack.encode([3, [("Task", task) for task in tasks], None, []])
    assert [task for task, _ in decode_snapshot(data).objects] == tasks
