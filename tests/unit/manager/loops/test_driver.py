"""Tests the control loop driver on an in-memory store: commits, retries, timers and error propagation."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from datetime import timedelta

import pytest

from common.errors import TooLarge, Unavailable, VersionConflict
from common.model import Config, ConfigSpec
from manager.loops import driver
from manager.loops.base import Requeue
from manager.loops.driver import ControlLoopDriver
from manager.loops.workqueue import ControlLoopError
from manager.store.base import Change, ObjectChange, PutObject, StoreView
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store
from tests.harness.serving import background_tasks


class LabelingLoop:
    """Adds the label done=yes to every config."""

    name = "labeller"
    serial = False
    kinds = (Config,)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return (change.object.id,)

    def start(self, view: StoreView) -> Iterable[str]:
        return [config.id for config in view.all(Config)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        config = view.get(Config, key)
        return [] if config is None or "done" in config.spec.labels else [PutObject(with_done_label(config))]


class DelayedLabelingLoop(LabelingLoop):
    """Adds the label only after a short delay from the config's creation."""

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        config = view.get(Config, key)
        due = config.created_at + timedelta(milliseconds=5) if config else view.now
        return [Requeue(key, due)] if view.now < due else super().reconcile(view, key)


class FailingLoop(LabelingLoop):
    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        raise ZeroDivisionError


def with_done_label(config: Config) -> Config:
    return Config(id=config.id, version=config.version, spec=ConfigSpec(name=config.id, labels={"done": "yes"}))


def put_config(id: str) -> PutObject:
    return PutObject(Config(id=id, spec=ConfigSpec(name=id)))


@asynccontextmanager
async def run_driver(loop: LabelingLoop, *existing: str) -> AsyncIterator[StateStore]:
    async with open_store(InMemoryConsensusLog()) as store:
        for id in existing:
            await store.commit([put_config(id)])
        async with background_tasks(ControlLoopDriver(store, [loop]).run()):
            yield store


async def wait_until_labeled(store: StateStore, *ids: str) -> None:
    events = store.watch()
    async with asyncio.timeout(5):
        while any("done" not in config.spec.labels for id in ids if (config := store.view().get(Config, id))):
            await anext(events)


async def test_existing_and_new_objects_are_reconciled() -> None:
    async with run_driver(LabelingLoop(), "a") as store:
        await wait_until_labeled(store, "a")
        await store.commit([put_config("b"), put_config("c")])
        await wait_until_labeled(store, "b", "c")


async def test_key_is_reconciled_again_at_its_wake_time() -> None:
    async with run_driver(DelayedLabelingLoop()) as store:
        await store.commit([put_config("a")])
        await wait_until_labeled(store, "a")


@pytest.mark.parametrize("error", [VersionConflict("concurrent update"), Unavailable("no quorum")])
async def test_failed_batch_is_retried(monkeypatch: pytest.MonkeyPatch, error: Exception) -> None:
    monkeypatch.setattr(driver, "COMMIT_RETRY_DELAY", 0.001)
    async with run_driver(LabelingLoop()) as store:
        await store.commit([put_config("a")])
        monkeypatch.setattr(store, "commit", failing_once(store.commit, error))
        await wait_until_labeled(store, "a")


async def test_a_batch_that_is_too_large_is_committed_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    names = [f"c{n}" for n in range(7)]
    async with run_driver(LabelingLoop()) as store:
        commit, sizes = store.commit, []

        async def size_limited_commit(changes: Sequence[Change], *, leading: bool = False) -> int:
            if len(changes) > 2:
                raise TooLarge("too many")
            sizes.append(len(changes))
            return await commit(changes, leading=leading)

        monkeypatch.setattr(store, "commit", size_limited_commit)
        await commit([put_config(name) for name in names])
        await wait_until_labeled(store, *names)
    assert sum(sizes) == 7


def failing_once(commit: Callable[..., Awaitable[int]], error: Exception) -> Callable[..., Awaitable[int]]:
    failures = [error]

    async def flaky_commit(changes: Sequence[Change], *, leading: bool = False) -> int:
        assert leading, "the driver must commit only as the leader"
        if failures:
            raise failures.pop()
        return await commit(changes, leading=leading)

    return flaky_commit


async def test_exception_in_loop_stops_the_driver() -> None:
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([put_config("a")])
        with pytest.raises(BaseExceptionGroup) as failure:
            async with asyncio.timeout(5):
                await ControlLoopDriver(store, [FailingLoop()]).run()
    assert failure.group_contains(ControlLoopError)


async def test_other_tasks_run_between_batches_without_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(driver, "TIME_SLICE", 0)
    reconciled: list[str] = []

    class IdleLoop(LabelingLoop):
        serial = True

        def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
            reconciled.append(key)
            return []

    async with run_driver(IdleLoop(), "a", "b", "c"), asyncio.timeout(30):
        for _ in iter(lambda: bool(reconciled), True):
            await asyncio.sleep(0)
        assert reconciled == ["a"]
