"""Tests API transactions on a lagging store, and transactions that are built in another thread."""

import asyncio
import threading
from collections.abc import Sequence
from typing import Any

import pytest

from common.errors import NotFound
from common.model import Config, ConfigSpec, Task
from manager.context import Context
from manager.store.base import Change, PutObject, StoredObject, StoreView
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.retry import MAX_THREADED_ATTEMPTS
from manager.store.store import StateStore, open_store


class LaggingStore:
    """Fakes a store whose view is stale until a read barrier."""

    def __init__(self, past: str, present: str) -> None:
        self._view, self._present = past, present

    def view(self) -> str:
        return self._view

    async def barrier(self) -> None:
        self._view = self._present

    async def commit(self, changes: Sequence[Change], *, leading: bool = False, record: bytes = b"") -> int:
        return 1


def _context(store: LaggingStore | StateStore) -> Context:
    untyped_store: Any = store
    unused: Any = None
    return Context(untyped_store, unused, unused, unused, "node", ())


def _build(view: Any) -> tuple[Sequence[Change], str]:
    if view != "there":
        raise NotFound(f"it is {view}")
    return [], view


async def test_error_from_stale_view_is_retried_after_barrier() -> None:
    assert await _context(LaggingStore("not there", "there")).transact(_build) == "there"


async def test_error_from_current_view_is_raised() -> None:
    with pytest.raises(NotFound, match="it is gone"):
        await _context(LaggingStore("not there", "gone")).transact(_build)


def _config(name: str) -> Config:
    return Config(id=name, spec=ConfigSpec(name=name))


async def _configs_seen_by_each_attempt(concurrent: list[StoredObject]) -> list[int]:
    """Run a threaded transaction, and commit the next of the `concurrent` objects in the middle of each threaded attempt."""
    loop, seen = asyncio.get_running_loop(), []
    async with open_store(InMemoryConsensusLog()) as store:

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            if concurrent and threading.current_thread() is not threading.main_thread():
                asyncio.run_coroutine_threadsafe(store.commit([PutObject(concurrent.pop())]), loop).result(timeout=30)
            seen.append(view.count(Config))
            return [PutObject(_config("built"))], None

        await _context(store).transact(build, in_thread=True)
        assert store.view().get(Config, "built")
    assert not concurrent
    return seen


async def test_threaded_transaction_is_rebuilt_if_an_object_that_it_does_not_write_changes() -> None:
    assert await _configs_seen_by_each_attempt([_config("other")]) == [0, 1]


async def test_threaded_transaction_is_not_rebuilt_if_only_tasks_change() -> None:
    assert await _configs_seen_by_each_attempt([Task(id="task", service_id="web")]) == [0]


async def test_threaded_transaction_falls_back_to_the_event_loop_under_contention() -> None:
    concurrent: list[StoredObject] = [_config(f"other{n}") for n in range(MAX_THREADED_ATTEMPTS)]
    assert await _configs_seen_by_each_attempt(concurrent) == [*range(MAX_THREADED_ATTEMPTS + 1)]


async def test_frozen_view_keeps_its_indices_when_the_store_changes() -> None:
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(Task(id=id, service_id="web")) for id in "ab"])
        frozen = store.frozen_view()
        await store.commit([PutObject(Task(id="c", service_id="web")), PutObject(Task(id="d", service_id="db"))])
        assert [task.id for task in frozen.find(Task, "service", "web")] == ["a", "b"]
        assert frozen.sizes(Task, "service") == {"web": 2}
