"""Combines concurrent node updates into one commit, because all nodes of a cluster may reconnect at the same time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from common.errors import VersionConflict
from common.model import Node
from manager.store.base import Put, Store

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
        """Apply `edit` to a node and wait for the commit.

        Does nothing if the node is unchanged or deleted. Raises Unavailable, NoSpace.
        """
        wish = _PendingEdit(node_id, edit)
        self._pending.append(wish)
        try:
            async with self._commit_lock:
                if not wish.done:
                    await self._commit_batch(wish)
        finally:
            if not wish.done:
                self._pending.remove(wish)

    async def update_unbatched(self, node_id: str, edit: NodeEdit, *, leading: bool = False) -> None:
        """Apply `edit` in a separate commit, retrying on version conflicts."""
        while (node := self._store.view().get(Node, node_id)) is not None:
            wanted = edit(node)
            if wanted == node:
                return
            try:
                await self._store.commit([Put(wanted)], leading=leading)
            except VersionConflict:
                continue
            return

    async def _commit_batch(self, own: _PendingEdit) -> None:
        """Commit a batch of the oldest pending edits, always including `own`."""
        batch = self._pending[:BATCH_SIZE]
        if own not in batch:
            batch.append(own)
        try:
            await self._store.commit(self._apply_edits(batch))
        except VersionConflict:
            await self.update_unbatched(own.node_id, own.edit)
            batch = [own]
        for wish in batch:
            wish.done = True
        self._pending = [wish for wish in self._pending if not wish.done]

    def _apply_edits(self, batch: Sequence[_PendingEdit]) -> list[Put]:
        view, wanted = self._store.view(), dict[str, Node]()
        for wish in batch:
            node = wanted.get(wish.node_id) or view.get(Node, wish.node_id)
            if node is not None:
                wanted[wish.node_id] = wish.edit(node)
        return [Put(node) for node in wanted.values() if node != view.get(Node, node.id)]
