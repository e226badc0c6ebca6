"""A task's status only moves forward, and only the task's own node can report it."""

import asyncio
import time
from collections.abc import Sequence
from datetime import timedelta

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from common.model import EPOCH, Task, TaskState, TaskStatus
from common.protocol.wire import TaskUpdate
from manager.dispatcher.readiness import ManagerReadiness
from manager.dispatcher.status import TaskStatusWriter, is_newer_status, task_status_changes
from manager.store.base import Change, PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store
from tests.harness.wait import eventually
from tests.unit.manager.dispatcher.objects import make_web_task


@pytest.mark.parametrize(
    ("old", "new", "is_newer"),
    [
        ("assigned", "accepted", True),
        ("accepted", "running", True),
        ("running", "failed", True),
        ("running", "starting", False),
        ("running", "assigned", False),
        ("pending", "assigned", False),
        ("failed", "orphaned", False),
        ("complete", "failed", False),
    ],
)
def test_state_only_advances_and_terminal_state_is_final(old: str, new: str, is_newer: bool) -> None:
    assert is_newer_status(TaskStatus(state=TaskState(old)), TaskStatus(state=TaskState(new))) is is_newer


def test_same_state_is_an_update_only_if_details_changed() -> None:
    running = TaskStatus(state=TaskState.RUNNING)
    assert is_newer_status(running, TaskStatus(state=TaskState.RUNNING, healthy=False))
    assert not is_newer_status(running, running)
    assert not is_newer_status(running, replace(running, timestamp=running.timestamp + timedelta(seconds=1)))


async def test_worker_restart_preserves_task_start_time() -> None:
    started_at, now = EPOCH + timedelta(days=1), EPOCH + timedelta(days=2)
    old = TaskStatus(state=TaskState.RUNNING, timestamp=started_at, up_since=started_at)
    restarted = replace(old, timestamp=now, up_since=now)
    assert not is_newer_status(old, restarted)
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(replace(make_web_task(1, "n1"), status=old))])
        (put,) = task_status_changes(store.view(), {"t1": ("n1", replace(restarted, healthy=False))})
    assert put.object.status == replace(old, healthy=False)


async def test_reports_of_other_nodes_and_unknown_tasks_are_ignored() -> None:
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(make_web_task(1, "n1")), PutObject(make_web_task(2, "n2"))])
        running = TaskStatus(state=TaskState.RUNNING)
        batch = {"t1": ("n1", running), "t2": ("n1", running), "t9": ("n1", running)}
        assert [put.object.id for put in task_status_changes(store.view(), batch)] == ["t1"]


class ConflictingStore(StateStore):
    """Injects a conflicting task write before each of the first few commits."""

    conflicts_left = 3

    async def commit(self, wanted: Sequence[Change], *, leading: bool = False, record: bytes = b"") -> int:
        if self.conflicts_left and wanted:
            self.conflicts_left -= 1
            victim = self.view().get(Task, wanted[0].object.id)
            assert victim is not None
            await super().commit([PutObject(victim)])
        return await super().commit(wanted, leading=leading)


async def test_conflicts_do_not_lose_statuses() -> None:
    async with open_store(InMemoryConsensusLog()) as opened:
        store = ConflictingStore(opened._log, opened._machine, opened._clock)
        await opened.commit([PutObject(make_web_task(number)) for number in range(10)])
        writer = TaskStatusWriter(store, ManagerReadiness(store, time.monotonic))
        running = asyncio.ensure_future(writer.run())
        writer.put("n1", [TaskUpdate(task_id=f"t{n}", status=TaskStatus(state=TaskState.RUNNING)) for n in range(10)])
        async with asyncio.timeout(30):
            await writer.flush()
        assert len(opened.view().find(Task, "state", "running")) == 10
        assert store.conflicts_left == 0
        running.cancel()


async def test_a_failed_task_is_logged_with_its_node_and_service() -> None:
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(make_web_task(1)), PutObject(make_web_task(2))])
        writer = TaskStatusWriter(store, ManagerReadiness(store, time.monotonic))
        with capture_logs() as lines:
            running = asyncio.ensure_future(writer.run())
            failed = TaskStatus(state=TaskState.FAILED, err="exit code 3")
            good = TaskUpdate(task_id="t2", status=TaskStatus(state=TaskState.RUNNING))
            writer.put("n1", [TaskUpdate(task_id="t1", status=failed), good])
            await eventually(lambda: lines != [])
            running.cancel()
        fields = {
            "node": "n1",
            "service": make_web_task(1).service_id,
            "task": "t1",
            "state": "failed",
            "error": "exit code 3",
        }
        assert lines == [{"event": "task failed", "log_level": "info", **fields}]
