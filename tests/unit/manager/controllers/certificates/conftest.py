"""Provides an empty state store."""

from collections.abc import AsyncIterator

import pytest

from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store


@pytest.fixture
async def store() -> AsyncIterator[StateStore]:
    async with open_store(InMemoryConsensusLog()) as opened:
        yield opened
