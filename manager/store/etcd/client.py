"""Calls an etcd cluster through its JSON gateway, trying each member in turn until one responds.

Any request may be delivered twice, so callers must guard non-idempotent writes with compares. A watch ends when its connection
closes, and the caller resumes it from the last revision that it saw.
"""

from __future__ import annotations

import asyncio
import io
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from typing import Any, Self, TypeVar

import msgspec
from aiohttp import ClientError, ClientResponse, TCPConnector

from common.errors import Forbidden, InvalidArgument, NoSpace, NotFound, ShoalError, Unavailable
from common.net.internal_http import create_internal_session
from manager.store.etcd.wire import (
    EtcdErrorResponse,
    EtcdLease,
    EtcdWatchStreamLine,
    KeepAliveResponse,
    KeyValue,
    Op,
    RangeResponse,
    TxnResponse,
    WatchResponse,
    prefix_end,
)

T = TypeVar("T")
ATTEMPT_TIMEOUT = 3.0  # seconds
CONNECT_TIMEOUT = 1.0  # seconds
RETRY_DELAY = 0.2  # seconds, after every member has failed
_MAX_INLINE_BODY = 1 << 19  # bytes; larger request bodies are streamed
PAGE_SIZE = 16  # keys per request, each up to 1 MiB
# Make a member that has lost its quorum fail the request, instead of holding an idle watch open.
_HEADERS = {"Grpc-Metadata-hasleader": "true", "Content-Type": "application/json"}
_NOT_FOUND, _RESOURCE_EXHAUSTED, _OUT_OF_RANGE = 5, 8, 11
_PERMANENT_ERRORS: dict[int, type[ShoalError]] = {3: InvalidArgument, _NOT_FOUND: NotFound, 7: Forbidden, 16: Forbidden}


class RevisionCompacted(Exception):
    """Raised when etcd has compacted the requested revision."""


class _ResponseTooLarge(Exception):
    """Raised when a response exceeds the gateway's size limit. Retry with a smaller page."""


class _RetryableError(Exception):
    """Raised when this etcd member cannot respond but another one might."""


class EtcdClient:
    """Sends requests to the etcd members at `urls`, retrying each request until its timeout (in seconds) expires."""

    def __init__(self, urls: Sequence[str], context: ssl.SSLContext | None = None, timeout: float = 10.0) -> None:
        self._urls = list(urls)
        self._context = context
        self._timeout = timeout
        self._url_index = 0
        self._cluster_id = 0
        self._last_failure = ""  # why the latest attempt of any request failed

    async def __aenter__(self) -> Self:
        connector = TCPConnector(ssl=self._context if self._context is not None else True, limit=0)
        self._session = create_internal_session(connector, connect_timeout=CONNECT_TIMEOUT, headers=_HEADERS)
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self._session.close()

    async def range(self, key: bytes, end: bytes = b"", *, revision: int = 0, limit: int = 0) -> RangeResponse:
        """Read a key range linearizably, or as of `revision`. Raises RevisionCompacted."""
        body = {"key": key, "range_end": end, "revision": str(revision), "limit": str(limit)}
        return await self._call("/v3/kv/range", body, RangeResponse)

    async def read_prefix(self, prefix: bytes, revision: int) -> list[KeyValue]:
        """Return all keys under `prefix` as of `revision`, in key order."""
        kvs: list[KeyValue] = []
        key, more, limit = prefix, True, PAGE_SIZE
        while more:
            try:
                response = await self.range(key, prefix_end(prefix), revision=revision, limit=limit)
            except _ResponseTooLarge:
                if limit == 1:
                    raise ShoalError(
                        "a store key exceeds the etcd gateway's response size limit: raise the limit"
                    ) from None
                limit = max(limit // 4, 1)
                continue
            kvs += response.kvs
            more = response.more
            key = kvs[-1].key + b"\0" if kvs else key
        return kvs

    async def txn(self, compare: Sequence[Op], success: Sequence[Op], failure: Sequence[Op] = ()) -> TxnResponse:
        return await self._call("/v3/kv/txn", {"compare": compare, "success": success, "failure": failure}, TxnResponse)

    async def grant_lease(self, ttl: int) -> EtcdLease:
        return await self._call("/v3/lease/grant", {"TTL": str(ttl)}, EtcdLease)

    async def keep_alive(self, lease: int) -> EtcdLease:
        return (await self._call("/v3/lease/keepalive", {"ID": str(lease)}, KeepAliveResponse)).result

    async def revoke_lease(self, lease: int) -> None:
        await self._call("/v3/lease/revoke", {"ID": str(lease)}, TxnResponse)

    async def watch(
        self, prefix: bytes, start: int = 0, *, puts_only: bool = False
    ) -> AsyncGenerator[WatchResponse, None]:
        """Stream the changes under `prefix` from revision `start` (0 for now).

        The first response arrives immediately and has no events.

        Raises RevisionCompacted, or Unavailable when the connection ends.
        """
        request = {"key": prefix, "range_end": prefix_end(prefix), "start_revision": str(start), "fragment": True}
        request["filters"] = ["NODELETE"] if puts_only else []
        url = self._urls[self._url_index]
        try:
            async with self._session.post(
                url + "/v3/watch", data=msgspec.json.encode({"create_request": request})
            ) as response:
                async for line in _read_lines(response):
                    yield self._parse_watch_line(line)
        except (ClientError, OSError, TimeoutError, _RetryableError) as error:
            raise Unavailable(f"watch on etcd {url} ended: {error}") from None
        finally:
            self._switch_member(url)

    def _parse_watch_line(self, line: bytes) -> WatchResponse:
        message = msgspec.json.decode(line, type=EtcdWatchStreamLine, strict=False)
        if message.result is None:
            raise _RetryableError(str(message.error))
        if message.result.compact_revision:
            raise RevisionCompacted
        if message.result.canceled:
            raise _RetryableError(message.result.cancel_reason)
        self._check_cluster(message.result.header.cluster_id)
        return message.result

    async def _call(self, path: str, body: Any, kind: type[T]) -> T:
        """Send a request with retries. Raises Unavailable if no member responds in time; the request may still take effect."""
        data = msgspec.json.encode(body)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._timeout
        tries = 0
        while True:
            url = self._urls[self._url_index]
            try:
                response = await self._attempt(url + path, data, kind)
            except (ClientError, OSError, TimeoutError, _RetryableError) as error:
                self._switch_member(url)
                self._last_failure = str(error)
                tries += 1
                if loop.time() >= deadline:
                    raise self.unavailable_error() from None
            else:
                self._last_failure = ""
                return response
            if tries % len(self._urls) == 0:
                await asyncio.sleep(RETRY_DELAY)

    async def _attempt(self, url: str, data: bytes, kind: type[T]) -> T:
        body = data if len(data) < _MAX_INLINE_BODY else io.BytesIO(data)
        # aiohttp's total timeout turns a simultaneous cancellation into TimeoutError, so a canceled task would keep running.
        async with asyncio.timeout(ATTEMPT_TIMEOUT), self._session.post(url, data=body) as response:
            raw = await response.read()
            if response.status != 200:
                raise _parse_error(raw)
            decoded = msgspec.json.decode(raw, type=kind, strict=False)
            header = getattr(decoded, "header", None)
            self._check_cluster(header.cluster_id if header is not None else 0)
            return decoded

    def _check_cluster(self, cluster: int) -> None:
        if cluster and self._cluster_id and cluster != self._cluster_id:
            raise ShoalError(
                f"cluster ID of etcd at {', '.join(self._urls)} changed from {self._cluster_id:x} to {cluster:x}: "
                "etcd was recreated or restored; the manager will reload the store"
            )
        self._cluster_id = self._cluster_id or cluster

    def _switch_member(self, url: str) -> None:
        if self._urls[self._url_index] == url:
            self._url_index = (self._url_index + 1) % len(self._urls)

    def unavailable_error(self) -> Unavailable:
        reason = self._last_failure or "timed out"
        return Unavailable(
            f"etcd at {', '.join(self._urls)} is unavailable ({reason}): check that it is running and has a quorum"
        )


def _parse_error(body: bytes) -> Exception:
    try:
        failure = msgspec.json.decode(body, type=EtcdErrorResponse)
    except msgspec.DecodeError:
        return _RetryableError(body[:200].decode(errors="replace"))
    text = failure.text
    if failure.code == _OUT_OF_RANGE and "compacted" in text:
        return RevisionCompacted()
    if failure.code == _RESOURCE_EXHAUSTED and "space exceeded" in text:
        return NoSpace(
            "etcd database is full: compact and defragment it, or raise its quota, and then run `etcdctl alarm disarm`"
        )
    if failure.code == _RESOURCE_EXHAUSTED and "larger than max" in text:
        return _ResponseTooLarge()
    if failure.code in _PERMANENT_ERRORS:
        return _PERMANENT_ERRORS[failure.code](f"etcd rejected the request: {text}")
    return _RetryableError(text)


async def _read_lines(response: ClientResponse) -> AsyncIterator[bytes]:
    """Yield the response's lines, with no length limit."""
    if response.status != 200:
        raise _parse_error(await response.read())
    pending: list[bytes] = []
    async for chunk in response.content.iter_any():
        *lines, rest = chunk.split(b"\n")
        for line in lines:
            text, pending = b"".join([*pending, line]), []
            if text:
                yield text
        pending.append(rest)
    raise _RetryableError("connection closed")
