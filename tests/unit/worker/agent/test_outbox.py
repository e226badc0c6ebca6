"""Tests status batching: only each task's latest status is sent, and transient states are briefly delayed."""

import asyncio

import pytest

from common.model import TaskState, TaskStatus
from worker.agent.tasks import outbox as outboxes
from worker.agent.tasks.outbox import MAX_BATCH_SIZE, TaskStatusOutbox


def statuses(state: TaskState, *ids: str) -> dict[str, TaskStatus]:
    return {id: TaskStatus(state=state) for id in ids}


async def take_states(outbox: TaskStatusOutbox) -> dict[str, TaskState]:
    async with asyncio.timeout(5):
        batch = await outbox.take_batch()
    return {update.task_id: update.status.state for update in batch.updates}


async def test_transient_state_waits_for_the_next_status(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outboxes, "TRANSIENT_STATE_DELAY", 3600.0)
    outbox = TaskStatusOutbox()
    outbox.put(statuses(TaskState.PREPARING, "a", "b"))
    taking = asyncio.create_task(take_states(outbox))
    await asyncio.sleep(0)
    outbox.put(statuses(TaskState.RUNNING, "a"))
    assert await taking == {"a": TaskState.RUNNING, "b": TaskState.PREPARING}


async def test_transient_state_is_sent_after_the_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outboxes, "TRANSIENT_STATE_DELAY", 0.001)
    outbox = TaskStatusOutbox()
    outbox.put(statuses(TaskState.PREPARING, "a"))
    assert await take_states(outbox) == {"a": TaskState.PREPARING}
    outbox.put(statuses(TaskState.STARTING, "a"))
    assert await take_states(outbox) == {"a": TaskState.STARTING}


async def test_sent_waits_only_for_previously_queued_statuses() -> None:
    outbox = TaskStatusOutbox()
    await outbox.wait_sent()
    outbox.put(statuses(TaskState.RUNNING, "a"))
    sent = asyncio.create_task(outbox.wait_sent())
    await asyncio.sleep(0)
    assert not sent.done()
    await take_states(outbox)
    outbox.put(statuses(TaskState.RUNNING, "b"))
    await sent


async def test_statuses_beyond_the_batch_size_go_in_the_next_batch() -> None:
    outbox = TaskStatusOutbox()
    outbox.put(statuses(TaskState.RUNNING, *map(str, range(MAX_BATCH_SIZE + 1))))
    assert len(await take_states(outbox)) == MAX_BATCH_SIZE
    assert await take_states(outbox) == {str(MAX_BATCH_SIZE): TaskState.RUNNING}
