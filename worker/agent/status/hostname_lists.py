"""Reads the list behind a route's `hostnames_from`, and reports only what has changed since the managers last stored it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from common.errors import ShoalError
from common.protocol.wire import HostnameListReport, HostnameListRequest, MetricRequest
from common.web.hostname_lists import digest_hostname_list, parse_hostname_list

MAX_CACHED_LISTS = 16


class HostnameListReader:
    def __init__(self, fetch: Callable[[MetricRequest], Awaitable[str]]) -> None:
        self._fetch = fetch
        self._recent: dict[str, frozenset[str]] = {}  # by digest, oldest first

    async def read(self, request: HostnameListRequest) -> HostnameListReport:
        """Fetch the list over the task's loopback interface, so that no other service can respond."""
        try:
            text = await self._fetch(MetricRequest(task=request.task, url=request.url))
            entries = await asyncio.to_thread(parse_hostname_list, text)
        except ShoalError as error:
            return HostnameListReport(error=error.message)
        except ValueError as error:
            return HostnameListReport(error=str(error))

        digest = digest_hostname_list(entries)
        known = entries if digest == request.known_digest else self._recent.pop(request.known_digest, None)
        self._remember(digest, entries)
        if known is None:
            return HostnameListReport(digest=digest, added=sorted(entries), is_complete=True)
        return HostnameListReport(digest=digest, added=sorted(entries - known), removed=sorted(known - entries))

    def _remember(self, digest: str, entries: frozenset[str]) -> None:
        self._recent.pop(digest, None)
        self._recent[digest] = entries
        if len(self._recent) > MAX_CACHED_LISTS:
            del self._recent[next(iter(self._recent))]
