"""Concurrent node updates share commits. Each update is applied once, regardless of what happens to the others."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence

import pytest
from msgspec.structs import replace

from common.errors import Unavailable, VersionConflict
from common.model import Node
from manager.dispatcher.group_commit import BATCH_SIZE, NodeUpdateBatcher
from manager.store.base import Change, PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store


class GroupCommitHarness:
    def __init__(self, store: StateStore, monkeypatch: pytest.MonkeyPatch) -> None:
        self.store = store
        self.commits: list[int] = []
        self.before_commit: Callable[[], object] = lambda: None
        self.commit = store.commit
        monkeypatch.setattr(store, "commit", self._commit)
        self.writer = NodeUpdateBatcher(store)

    async def _commit(self, changes: Sequence[Change], *, leading: bool = False, record: bytes = b"") -> int:
        if changes:
            self.commits.append(len(changes))
        self.before_commit()
        await asyncio.sleep(0)
        return await self.commit(changes, leading=leading)

    def instance(self, number: int) -> str:
        node = self.store.view().get(Node, f"n{number}")
        assert node is not None
        return node.instance


@pytest.fixture
async def harness(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[GroupCommitHarness]:
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(Node(id=f"n{number}")) for number in range(500)])
        yield GroupCommitHarness(store, monkeypatch)


def append_to_instance(node: Node) -> Node:
    return replace(node, instance=f"{node.instance}i")


async def test_concurrent_updates_are_batched(harness: GroupCommitHarness) -> None:
    await asyncio.gather(*(harness.writer.update(f"n{number}", append_to_instance) for number in range(500)))
    assert [harness.instance(number) for number in range(500)] == ["i"] * 500
    assert harness.commits == [1, BATCH_SIZE, BATCH_SIZE, 500 - 2 * BATCH_SIZE - 1]


async def test_unchanged_or_missing_node_is_not_written(harness: GroupCommitHarness) -> None:
    await harness.writer.update("n1", lambda node: node)
    await harness.writer.update("nobody", append_to_instance)
    assert harness.commits == []


async def test_two_updates_to_one_node_are_both_applied(harness: GroupCommitHarness) -> None:
    await asyncio.gather(*(harness.writer.update(id, append_to_instance) for id in ("n0", "n1", "n1")))
    assert (harness.instance(1), harness.commits) == ("ii", [1, 1])


async def test_canceled_update_does_not_affect_others(harness: GroupCommitHarness) -> None:
    first = asyncio.ensure_future(harness.writer.update("n1", append_to_instance))
    second = asyncio.ensure_future(harness.writer.update("n2", append_to_instance))
    harness.before_commit = lambda: (first.cancel(), setattr(harness, "before_commit", lambda: None))
    await asyncio.gather(first, second, return_exceptions=True)
    assert first.cancelled()
    assert harness.instance(2) == "i"


async def test_conflicting_write_is_preserved(harness: GroupCommitHarness) -> None:
    others: list[asyncio.Task[int]] = []

    def interfere() -> None:
        harness.before_commit = lambda: None
        node = harness.store.view().get(Node, "n1")
        assert node is not None
        others.append(asyncio.ensure_future(harness.commit([PutObject(replace(node, instance="x"))])))  # type: ignore[arg-type]

    harness.before_commit = interfere
    await asyncio.gather(*(harness.writer.update(f"n{number}", append_to_instance) for number in range(3)), *others)
    assert [harness.instance(number) for number in range(3)] == ["i", "xi", "i"]


async def test_quorum_loss_is_raised_to_every_caller(
    harness: GroupCommitHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fails(changes: Sequence[Change], *, leading: bool = False, record: bytes = b"") -> int:
        await asyncio.sleep(0)
        raise Unavailable("no quorum")

    monkeypatch.setattr(harness.store, "commit", fails)
    results = await asyncio.gather(
        *(harness.writer.update(f"n{n}", append_to_instance) for n in range(3)), return_exceptions=True
    )
    assert [type(error) for error in results] == [Unavailable] * 3


async def test_conflicting_batch_is_halved_and_a_failure_does_not_repeat_its_edits(harness: GroupCommitHarness) -> None:
    def conflict_and_fail_once() -> None:
        if harness.commits[-1] > 2:
            raise VersionConflict("a control loop changed one of the nodes")
        if len(harness.commits) == 5:
            raise Unavailable("no quorum")

    harness.before_commit = conflict_and_fail_once
    results = await asyncio.gather(
        *(harness.writer.update(f"n{number}", append_to_instance) for number in range(9)), return_exceptions=True
    )
    assert harness.commits[:5] == [1, 8, 4, 2, 2]
    assert [number for number, error in enumerate(results) if error] == [1]  # the caller that was committing
    assert [harness.instance(number) for number in range(9)] == ["i"] * 9
