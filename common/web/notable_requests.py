"""Selects and counts slow and failed requests. It performs no I/O.

Requests that differ only in their time, duration, task and node are counted together, and the latest one represents them. Where a
limit is reached, the remaining ones lose their method and path, and are still counted.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Hashable, Iterable
from typing import TypeVar

from msgspec.structs import replace

from common.errors import InvalidArgument
from common.protocol.wire import NotableRequest, RequestFilter

K = TypeVar("K", bound=Hashable)
MAX_PATH_LENGTH = 200  # characters
_STATUS_PATTERN = re.compile(r"[1-5]([0-9][0-9]|xx)")


def parse_statuses(texts: Iterable[str]) -> tuple[str, ...]:
    """Parse comma-separated statuses such as 502, and classes such as 5xx. Raises InvalidArgument."""
    statuses = tuple(status for text in texts for status in text.lower().split(","))
    for status in statuses:
        if not _STATUS_PATTERN.fullmatch(status):
            raise InvalidArgument(f"invalid status {status!r}: use a code such as 502, or a class such as 5xx")
    return statuses


def is_selected(request: NotableRequest, selection: RequestFilter) -> bool:
    """Return whether any of the counted requests may match. One without a path may have had any path."""
    if request.at < selection.since or (selection.until and request.earliest_at > selection.until):
        return False
    if request.path and not request.path.startswith(selection.path[:MAX_PATH_LENGTH]):
        return False
    names = str(request.status), f"{request.status // 100}xx"
    return not selection.statuses or any(name in selection.statuses for name in names)


def drop_path(request: NotableRequest) -> NotableRequest:
    return replace(request, method="", path="")


def count_request(counts: dict[K, NotableRequest], key: K, request: NotableRequest) -> None:
    other = counts.get(key)
    if other is None:
        counts[key] = request
        return
    latest = request if request.at >= other.at else other
    first_at = min(request.earliest_at, other.earliest_at)
    counts[key] = replace(latest, count=request.count + other.count, first_at=first_at)


def summarize_requests(requests: Iterable[NotableRequest], limit: int) -> list[NotableRequest]:
    """Count equal requests, newest first. Each 5xx status keeps its `limit` latest paths, and so do the slow requests together."""
    listed: Counter[int] = Counter()
    limited = []
    for request in _count_equal_requests(requests):
        kind = request.status if request.has_failed else 0
        listed[kind] += 1
        limited.append(request if listed[kind] <= limit else drop_path(request))
    return _count_equal_requests(limited)


def _count_equal_requests(requests: Iterable[NotableRequest]) -> list[NotableRequest]:
    counts: dict[Hashable, NotableRequest] = {}
    for each in requests:
        count_request(counts, (each.route, each.service_id, each.status, each.cause, each.method, each.path), each)
    return sorted(counts.values(), key=lambda request: request.at, reverse=True)
