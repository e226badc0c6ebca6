"""Tests API transactions on a manager whose store lags behind the leader."""

from collections.abc import Sequence
from typing import Any

import pytest

from common.errors import NotFound
from manager.context import Context
from manager.store.base import Change


class LaggingStore:
    """Fakes a store whose view is stale until a read barrier."""

    def __init__(self, past: str, present: str) -> None:
        self._view, self._present = past, present

    def view(self) -> str:
        return self._view

    async def barrier(self) -> None:
        self._view = self._present

    async def commit(self, changes: Sequence[Change], *, leading: bool = False, record: bytes = b"") -> int:
        return 1


def _context(store: LaggingStore) -> Context:
    untyped_store: Any = store
    unused: Any = None
    return Context(untyped_store, unused, unused, unused, "node", ())


def _build(view: Any) -> tuple[Sequence[Change], str]:
    if view != "there":
        raise NotFound(f"it is {view}")
    return [], view


async def test_error_from_stale_view_is_retried_after_barrier() -> None:
    assert await _context(LaggingStore("not there", "there")).transact(_build) == "there"


async def test_error_from_current_view_is_raised() -> None:
    with pytest.raises(NotFound, match="it is gone"):
        await _context(LaggingStore("not there", "gone")).transact(_build)
