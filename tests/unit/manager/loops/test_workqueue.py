"""Tests the work queue: key deduplication, conflict-free batches, timers and loop failures."""

from collections.abc import Callable, Iterable
from datetime import UTC, datetime, timedelta

import pytest

from common.model import Config, ConfigSpec, Version
from manager.loops.base import Requeue
from manager.loops.workqueue import MAX_BATCH_CHANGES, MAX_BATCH_KEYS, ControlLoopError, ReconcileQueue
from manager.store.base import Change, CommitEvent, ObjectChange, PutObject, StoreView
from manager.store.tables import ObjectTables
from manager.store.view import LiveStoreView
from tests.simulation.cluster import next_batch

START = datetime(2026, 1, 1, tzinfo=UTC)


class ScriptedLoop:
    """Implements a control loop that uses config IDs as keys and delegates reconciliation to a function."""

    name = "scripted"
    kinds = (Config,)

    def __init__(self, answer: Callable[[StoreView, str], list[Change | Requeue]], *, serial: bool = False) -> None:
        self.serial = serial
        self.reconciled: list[str] = []
        self._handler = answer

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return (change.object.id,)

    def start(self, view: StoreView) -> Iterable[str]:
        return ("start",)

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        self.reconciled.append(key)
        return self._handler(view, key)


def put_config(id: str) -> PutObject:
    return PutObject(Config(id=id, spec=ConfigSpec(name=id)))


def make_event(*ids: str) -> CommitEvent:
    return CommitEvent(1, tuple(ObjectChange(None, put_config(id).object) for id in ids))


def view_at(seconds: float = 0) -> StoreView:
    return LiveStoreView(ObjectTables(), START + timedelta(seconds=seconds))


def make_queue(loop: ScriptedLoop, *keys: str) -> ReconcileQueue:
    queue = ReconcileQueue([loop])
    queue.observe(make_event(*keys))
    return queue


def test_duplicate_keys_are_reconciled_once() -> None:
    loop = ScriptedLoop(lambda view, key: [])
    queue = make_queue(loop, "a", "b", "a")
    queue.observe(make_event("b"))
    assert next_batch(queue, view_at()) is None
    assert loop.reconciled == ["a", "b"]


def test_start_enqueues_the_initial_keys_of_the_loop() -> None:
    loop = ScriptedLoop(lambda view, key: [put_config(key)])
    queue = ReconcileQueue([loop])
    queue.start(view_at())
    batch = next_batch(queue, view_at())
    assert batch is not None
    assert batch.keys == ["start"]


def test_keys_that_change_the_same_object_go_in_separate_batches() -> None:
    loop = ScriptedLoop(lambda view, key: [put_config("shared" if key in "ac" else key)])
    queue = make_queue(loop, "a", "b", "c", "d")
    batches = [batch.keys for batch in iter(lambda: next_batch(queue, view_at()), None)]
    assert batches == [["a", "b"], ["d", "c"]]


def test_serial_loop_gets_one_key_per_batch() -> None:
    queue = make_queue(ScriptedLoop(lambda view, key: [put_config(key)], serial=True), "a", "b")
    assert [batch.keys for batch in iter(lambda: next_batch(queue, view_at()), None)] == [["a"], ["b"]]


def test_batch_size_is_limited() -> None:
    names = [f"k{number}" for number in range(MAX_BATCH_KEYS + 1)]
    queue = make_queue(ScriptedLoop(lambda view, key: [put_config(key)]), *names)
    assert [len(batch.keys) for batch in iter(lambda: next_batch(queue, view_at()), None)] == [MAX_BATCH_KEYS, 1]
    large = make_queue(
        ScriptedLoop(lambda view, key: [put_config(f"{key}{n}") for n in range(MAX_BATCH_CHANGES)]), "a", "b"
    )
    assert [batch.keys for batch in iter(lambda: next_batch(large, view_at()), None)] == [["a"], ["b"]]


def test_uncommitted_batch_is_retried() -> None:
    loop = ScriptedLoop(lambda view, key: [put_config(key)])
    queue = make_queue(loop, "a", "b")
    batch = next_batch(queue, view_at())
    assert batch is not None
    queue.retry(batch)
    assert next_batch(queue, view_at()) == batch


def test_key_is_requeued_once_at_its_earliest_wake_time() -> None:
    wake_times = iter([5.0, 3.0])
    loop = ScriptedLoop(
        lambda view, key: [Requeue(key, START + timedelta(seconds=at))] if (at := next(wake_times, 0)) else []
    )
    queue = make_queue(loop, "a")
    assert next_batch(queue, view_at()) is None
    queue.observe(make_event("a"))
    assert next_batch(queue, view_at()) is None
    assert queue.wake_at == START + timedelta(seconds=3)
    assert next_batch(queue, view_at(2)) is None
    assert loop.reconciled == ["a", "a"]
    next_batch(queue, view_at(3))
    next_batch(queue, view_at(6))
    assert loop.reconciled == ["a", "a", "a"]
    assert queue.wake_at is None


def test_loop_error_names_the_loop_and_key() -> None:
    def fail(view: StoreView, key: str) -> list[Change | Requeue]:
        raise KeyError(Version().index)

    with pytest.raises(ControlLoopError, match="the scripted loop failed on 'a': KeyError"):
        next_batch(make_queue(ScriptedLoop(fail), "a"), view_at())
