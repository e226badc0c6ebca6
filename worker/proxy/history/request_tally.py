"""Counts slow and failed requests by minute and path, in bounded memory. It performs no I/O.

A bucket holds the requests of one hour that have the same route and outcome. If there are too many entries, the largest buckets give
up paths, so a flood displaces neither another hour, nor another route, nor another status.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from common.protocol.wire import NotableRequest
from common.web.notable_requests import count_request, drop_path

MAX_ENTRIES = 10_000  # at most about 8 MB
_HOUR, _MINUTE = 3600, 60  # seconds


class _BucketKey(NamedTuple):
    hour: int
    route: str
    service_id: str
    status: int
    cause: str


_Bucket = dict[tuple[int, str, str], NotableRequest]  # by minute, method and path
_OTHER_PATHS = (0, "", "")


class RequestTally:
    def __init__(self, capacity: int = MAX_ENTRIES) -> None:
        self._capacity = capacity
        self._buckets: dict[_BucketKey, _Bucket] = {}
        self._size = 0

    def __iter__(self) -> Iterator[NotableRequest]:
        for bucket in self._buckets.values():
            yield from bucket.values()

    def add(self, request: NotableRequest) -> None:
        key = _BucketKey(int(request.at // _HOUR), request.route, request.service_id, request.status, request.cause)
        bucket = self._buckets.setdefault(key, {})
        entry = (int(request.at // _MINUTE), request.method, request.path) if request.path else _OTHER_PATHS
        if entry not in bucket:
            self._size += 1
        count_request(bucket, entry, request)
        if self._size > self._capacity:
            self._shrink()

    def drop_before(self, oldest: float) -> bool:
        """Drop the hours that begin before `oldest`, and return whether there were any."""
        expired = [key for key in self._buckets if key.hour * _HOUR < oldest]
        for key in expired:
            self._size -= len(self._buckets.pop(key))
        return bool(expired)

    def _shrink(self) -> None:
        """Free a quarter of the capacity, so that the cost for each request is constant."""
        max_buckets = self._capacity // 4
        for key in sorted(self._buckets)[:-max_buckets]:
            del self._buckets[key]

        budget = self._capacity * 3 // 4
        buckets = sorted(self._buckets.values(), key=len)
        for position, bucket in enumerate(buckets):
            _shrink_bucket(bucket, budget // (len(buckets) - position))
            budget -= len(bucket)
        self._size = sum(map(len, buckets))


def _shrink_bucket(bucket: _Bucket, size: int) -> None:
    """Keep the most frequent entries, and among equals the latest."""
    if len(bucket) <= size:
        return
    entries = sorted(bucket.keys() - {_OTHER_PATHS}, key=lambda key: (bucket[key].count, bucket[key].at), reverse=True)
    for key in entries[size - 1 :]:
        count_request(bucket, _OTHER_PATHS, drop_path(bucket.pop(key)))
