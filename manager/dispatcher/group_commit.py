"""What nodes say of themselves goes into the store: those that come at the same time in one commit, as a whole cluster may."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from common.errors import VersionConflict
from common.model import Node
from manager.store.base import Put, Store

BATCH_SIZE = 200  # nodes in one commit

NodeEdit = Callable[[Node], Node]


class _PendingEdit:
    def __init__(self, node_id: str, edit: NodeEdit) -> None:
        self.node_id = node_id
        self.edit = edit
        self.done = False


class NodeUpdateBatcher:
    """Whoever comes while another one's commit is on its way waits for it, and then writes for all that wait."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._pending: list[_PendingEdit] = []
        self._commit_lock = asyncio.Lock()

    async def update(self, node_id: str, edit: NodeEdit) -> None:
        """Return once the node is as `edit` makes it; nothing where it is so already, or gone. Raises Unavailable, NoSpace."""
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
        """The same in a commit of its own, tried until no loop's change comes in between."""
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
        """A batch with `own` in it: those that wait longest first."""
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
