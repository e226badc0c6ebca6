"""Combines concurrent node updates into one commit, because all nodes of a cluster may reconnect at the same time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from common.errors import VersionConflict
from common.model import Node
from manager.store.base import PutObject, Store
from manager.store.retry import update_object

BATCH_SIZE = 200  # nodes per commit

NodeEdit = Callable[[Node], Node]


class _PendingEdit:
    def __init__(self, node_id: str, edit: NodeEdit) -> None:
        self.node_id = node_id
        self.edit = edit
        self.done = False


class NodeUpdateBatcher:
    """Batches node updates. A caller waits for the commit in flight and then commits on behalf of all waiting callers."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._pending: list[_PendingEdit] = []
        self._commit_lock = asyncio.Lock()

    async def update(self, node_id: str, edit: NodeEdit) -> None:
        """Apply `edit` and wait for the commit. An unchanged or deleted node is skipped. Raises Unavailable, NoSpace."""
        entry = _PendingEdit(node_id, edit)
        self._pending.append(entry)
        try:
            async with self._commit_lock:
                if not entry.done:
                    await self._commit_batch(entry)
        finally:
            if not entry.done:
                self._pending.remove(entry)

    async def _commit_batch(self, required: _PendingEdit) -> None:
        """Commit a batch of the oldest pending edits, always including `required`."""
        batch = self._pending[:BATCH_SIZE]
        if required not in batch:
            batch.append(required)
        try:
            await self._store.commit(self._apply_edits(batch))
        except VersionConflict:
            await update_object(self._store, Node, required.node_id, required.edit)
            batch = [required]
        for entry in batch:
            entry.done = True
        self._pending = [entry for entry in self._pending if not entry.done]

    def _apply_edits(self, batch: Sequence[_PendingEdit]) -> list[PutObject]:
        view, updated = self._store.view(), dict[str, Node]()
        for entry in batch:
            node = updated.get(entry.node_id) or view.get(Node, entry.node_id)
            if node is not None:
                updated[entry.node_id] = entry.edit(node)
        return [PutObject(node) for node in updated.values() if node != view.get(Node, node.id)]
