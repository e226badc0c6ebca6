"""Pairs two related requests by a shared key, regardless of which arrives first."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from typing import Generic, TypeVar

from common.aio.change_signal import ChangeSignal

OFFER_TIMEOUT = 10.0  # seconds
T = TypeVar("T")


class Rendezvous(Generic[T]):
    def __init__(self) -> None:
        self._offers: dict[Hashable, T] = {}
        self._new_offer = ChangeSignal()

    @contextmanager
    def offer(self, name: Hashable, value: T) -> Iterator[None]:
        """Offer a value until the block exits or it is taken. A newer offer with the same name replaces it."""
        self._offers[name] = value
        self._new_offer.notify()
        try:
            yield
        finally:
            if self._offers.get(name) is value:
                del self._offers[name]

    async def get(self, name: Hashable, *, take: bool = False) -> T:
        """Wait for an offer and return it, removing it if `take` is set. Raises TimeoutError."""
        async with asyncio.timeout(OFFER_TIMEOUT):
            await self._new_offer.wait_until(lambda: name in self._offers)
        return self._offers.pop(name) if take else self._offers[name]
