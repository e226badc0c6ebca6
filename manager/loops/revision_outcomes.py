"""Stores the outcome of each stack's current revision, so that later incidents do not change the stack's history."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta

from common.model import Stack
from common.model.stack import DEPLOYING
from manager.loops.base import Requeue
from manager.state.revision_outcome import record_final_outcome
from manager.store.base import Change, ObjectChange, PutObject, StoreView

POLL_INTERVAL = timedelta(seconds=10)


class RevisionOutcomeLoop:
    """Keys are stack IDs.

    The loop polls instead of watching tasks: the API assesses an unfinished revision on each request, so no user waits for it.
    """

    name = "revisions"
    serial = False
    kinds = (Stack,)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return (change.object.id,)

    def start(self, view: StoreView) -> Iterable[str]:
        return [stack.id for stack in view.all(Stack)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        stack = view.get(Stack, key)
        if stack is None or stack.current_revision.status != DEPLOYING:
            return []
        recorded = record_final_outcome(view, stack)
        return [Requeue(key, view.now + POLL_INTERVAL) if recorded is stack else PutObject(recorded)]
