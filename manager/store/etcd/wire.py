"""Defines the subset of etcd's v3 JSON gateway that the log uses: response types and txn operations.

The gateway encodes 64-bit integers as strings and bytes as base64. msgspec converts both automatically.
"""

from __future__ import annotations

from typing import Any

import msgspec

Op = dict[str, Any]


class EtcdResponseHeader(msgspec.Struct, frozen=True):
    cluster_id: int = 0
    revision: int = 0


class KeyValue(msgspec.Struct, frozen=True, gc=False):
    key: bytes = b""
    value: bytes = b""
    create_revision: int = 0
    mod_revision: int = 0


class RangeResponse(msgspec.Struct, frozen=True):
    header: EtcdResponseHeader = EtcdResponseHeader()
    kvs: list[KeyValue] = []
    more: bool = False
    count: int = 0

    @property
    def first(self) -> KeyValue:
        """Return the first result, or a zero value if the key does not exist."""
        return self.kvs[0] if self.kvs else KeyValue()


class OpResponse(msgspec.Struct, frozen=True):
    response_range: RangeResponse = RangeResponse()


class TxnResponse(msgspec.Struct, frozen=True):
    header: EtcdResponseHeader = EtcdResponseHeader()
    succeeded: bool = False
    responses: list[OpResponse] = []


class EtcdLease(msgspec.Struct, frozen=True, rename={"id": "ID", "ttl": "TTL"}):
    header: EtcdResponseHeader = EtcdResponseHeader()
    id: int = 0
    ttl: int = 0  # seconds; 0 if the lease has expired


class KeepAliveResponse(msgspec.Struct, frozen=True):
    result: EtcdLease


class EtcdWatchEvent(msgspec.Struct, frozen=True, gc=False):
    kv: KeyValue
    type: str = "PUT"


class WatchResponse(msgspec.Struct, frozen=True):
    header: EtcdResponseHeader = EtcdResponseHeader()
    canceled: bool = False
    compact_revision: int = 0
    cancel_reason: str = ""
    events: list[EtcdWatchEvent] = []


class EtcdWatchStreamLine(msgspec.Struct, frozen=True):
    result: WatchResponse | None = None
    error: Any = None


class EtcdErrorResponse(msgspec.Struct, frozen=True):
    """Holds an error response with its gRPC `code`. The text is in `error` up to etcd 3.5, and in `message` in later versions."""

    code: int = 2
    error: Any = ""
    message: str = ""

    @property
    def text(self) -> str:
        return str(self.error or self.message)


def prefix_end(prefix: bytes) -> bytes:
    """Return the exclusive end of the range of keys that start with `prefix`."""
    return prefix[:-1] + bytes([prefix[-1] + 1])


def compare_create_revision(key: bytes, revision: int) -> Op:
    """Require that `key` was created at `revision`. Revision 0 requires that the key does not exist."""
    return {"key": key, "target": "CREATE", "create_revision": str(revision)}


def compare_mod_revision(key: bytes, revision: int) -> Op:
    """Require that `key` was last written at `revision`. Revision 0 requires that the key does not exist."""
    return {"key": key, "target": "MOD", "mod_revision": str(revision)}


def compare_exists(key: bytes) -> Op:
    return {"key": key, "target": "VERSION", "result": "GREATER", "version": "0"}


def put_op(key: bytes, value: bytes, lease: int = 0) -> Op:
    return {"request_put": {"key": key, "value": value, "lease": str(lease)}}


def get_op(key: bytes) -> Op:
    return {"request_range": {"key": key}}


def delete_op(key: bytes, end: bytes = b"") -> Op:
    """Delete `key`, or all keys in [key, end)."""
    return {"request_delete_range": {"key": key, "range_end": end}}
