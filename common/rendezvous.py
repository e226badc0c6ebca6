"""Two requests that belong together meet by a name that both know, whichever of them comes first."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from typing import Generic, TypeVar

OFFER_TIMEOUT = 10.0  # seconds that what is asked for may come later
T = TypeVar("T")


class Rendezvous(Generic[T]):
    def __init__(self) -> None:
        self._offers: dict[Hashable, T] = {}
        self._new_offer = asyncio.Event()  # replaced with each offer

    @contextmanager
    def offer(self, name: Hashable, offered: T) -> Iterator[None]:
        """For the length of the block, or until somebody takes it. A newer one of the same name comes in its place."""
        self._offers[name] = offered
        self._new_offer.set()
        self._new_offer = asyncio.Event()
        try:
            yield
        finally:
            if self._offers.get(name) is offered:
                del self._offers[name]

    async def get(self, name: Hashable, *, take: bool = False) -> T:
        """What is offered; nobody else gets it once it is taken. Raises TimeoutError where nothing comes in time."""
        async with asyncio.timeout(OFFER_TIMEOUT):
            while name not in self._offers:
                await self._new_offer.wait()
        return self._offers.pop(name) if take else self._offers[name]
