"""Provides an HTTP connection pool that exists only while it is in use, so an idle node keeps no connections."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import aiohttp


class SharedHttpSession:
    """Shares one aiohttp session, which is created on demand and closed when the last `keep_open()` block exits."""

    def __init__(self, session_factory: Callable[[], aiohttp.ClientSession]) -> None:
        self._session_factory = session_factory
        self._session: aiohttp.ClientSession | None = None
        self._user_count = 0

    @asynccontextmanager
    async def keep_open(self) -> AsyncIterator[None]:
        self._user_count += 1
        try:
            yield
        finally:
            self._user_count -= 1
            if not self._user_count and self._session is not None:
                session, self._session = self._session, None
                await session.close()

    @property
    def session(self) -> aiohttp.ClientSession:
        """Return the session. Access it only inside `keep_open()`."""
        if self._session is None:
            self._session = self._session_factory()
        return self._session
