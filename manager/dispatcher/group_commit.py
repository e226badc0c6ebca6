"""Combines concurrent node updates into one commit, because all nodes of a cluster may reconnect at the same time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from itertools import islice

from common.model import Node
from manager.store.base import Change, PutObject, Store, StoreView
from manager.store.retry import commit_batch

BATCH_SIZE = 200  # nodes per commit

NodeEdit = Callable[[Node], Node]
PendingEdits = Mapping[object, tuple[str, NodeEdit]]  # node ID and edit, by a token that is unique to each call


class NodeUpdateBatcher:
    """Batches node updates. A caller waits for the commit in flight and then commits on behalf of all waiting callers."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._pending: dict[object, tuple[str, NodeEdit]] = {}
        self._commit_lock = asyncio.Lock()

    async def update(self, node_id: str, edit: NodeEdit) -> None:
        """Apply `edit` and wait for the commit. An unchanged or deleted node is skipped. Raises Unavailable, NoSpace."""
        token = object()
        self._pending[token] = node_id, edit
        try:
            async with self._commit_lock:
                while token in self._pending:
                    batch = dict(islice(self._pending.items(), BATCH_SIZE))
                    await commit_batch(self._store, batch, _apply_edits, on_commit=self._on_commit)
        finally:
            self._pending.pop(token, None)

    def _on_commit(self, committed: PendingEdits, changes: Sequence[Change]) -> None:
        for token in committed:
            self._pending.pop(token, None)


def _apply_edits(view: StoreView, batch: PendingEdits) -> list[PutObject]:
    updated: dict[str, Node] = {}
    for node_id, edit in batch.values():
        node = updated.get(node_id) or view.get(Node, node_id)
        if node is not None:
            updated[node_id] = edit(node)
    return [PutObject(node) for node in updated.values() if node != view.get(Node, node.id)]
