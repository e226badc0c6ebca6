"""Seeds a log in etcd with the state of another log: the prefix is first reserved, then filled.

Each step is idempotent and safe to run on several managers concurrently. They all have the same state, and the first write wins.
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from common.errors import Conflict
from manager.store.etcd.client import EtcdClient
from manager.store.etcd.compactor import write_snapshot
from manager.store.etcd.keys import KeyLayout, SnapshotPointer
from manager.store.etcd.loader import decode_pointer
from manager.store.etcd.wire import compare_created, compare_modified, delete_op, prefix_end, put_op


async def reserve_prefix(client: EtcdClient, prefix: str, token: str) -> None:
    """Reserve an unused prefix for the migration `token`. Raises Conflict if the prefix is in use."""
    keys = KeyLayout(prefix)
    pointer = put_op(keys.pointer, msgspec.json.encode(SnapshotPointer(origin=token, arriving=True)))
    found = await client.range(keys.all, prefix_end(keys.all), limit=1)
    answer = await client.txn([compare_created(keys.pointer, 0)], [pointer]) if not found.kvs else None
    if answer is None or not (answer.succeeded or await _read_origin_token(client, keys) == token):
        raise Conflict(f"the prefix {prefix} is used in etcd already: choose another one, or delete its keys")


async def release_prefix(client: EtcdClient, prefix: str, token: str) -> None:
    """Release a reservation that was never filled."""
    keys = KeyLayout(prefix)
    found = await client.range(keys.pointer)
    if found.kvs and (pointer := decode_pointer(found.first.value)).arriving and pointer.origin == token:
        await client.txn([compare_modified(keys.pointer, found.first.mod_revision)], [delete_op(keys.pointer)])


async def seed_etcd_log(client: EtcdClient, prefix: str, token: str, index: int, state: bytes) -> None:
    """Seed the log with `state`, a snapshot of another log after entry `index`. Does nothing if it is already seeded.

    Raises Conflict if the prefix is not reserved for this migration.
    """
    keys = KeyLayout(prefix)
    found = await client.range(keys.pointer)
    pointer = decode_pointer(found.first.value) if found.kvs else SnapshotPointer()
    if pointer.origin != token:
        raise Conflict(f"the prefix {prefix} in etcd is not the one that the cluster moved to: were its keys deleted?")
    if not pointer.arriving:
        return
    written = await write_snapshot(client, keys, state)
    first = msgspec.json.encode(replace(written, index=index, origin=token))
    kept = keys.snapshot(written.id)
    others = [delete_op(keys.snapshots, kept), delete_op(prefix_end(kept), prefix_end(keys.snapshots))]
    await client.txn([compare_modified(keys.pointer, found.first.mod_revision)], [put_op(keys.pointer, first), *others])


async def _read_origin_token(client: EtcdClient, keys: KeyLayout) -> str:
    found = await client.range(keys.pointer)
    return decode_pointer(found.first.value).origin if found.kvs else ""
