"""Seeds a log in etcd with the state of another log: the prefix is first reserved, then filled.

Each step is idempotent and safe to run on several managers concurrently. They all have the same state, and the first write wins.
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from common.errors import Conflict
from manager.store.etcd.client import EtcdClient
from manager.store.etcd.compactor import write_snapshot
from manager.store.etcd.keys import EtcdKeyLayout, EtcdSnapshotPointer
from manager.store.etcd.loader import decode_snapshot_pointer
from manager.store.etcd.wire import compare_create_revision, compare_mod_revision, delete_op, prefix_end, put_op


async def reserve_etcd_prefix(client: EtcdClient, prefix: str, token: str) -> None:
    """Reserve an unused prefix for the migration `token`. Raises Conflict if the prefix is in use."""
    keys = EtcdKeyLayout(prefix)
    pointer = put_op(keys.pointer, msgspec.json.encode(EtcdSnapshotPointer(origin=token, seeding=True)))
    existing = await client.range(keys.all, prefix_end(keys.all), limit=1)
    response = await client.txn([compare_create_revision(keys.pointer, 0)], [pointer]) if not existing.kvs else None
    if response is None or not (response.succeeded or await _read_origin_token(client, keys) == token):
        raise Conflict(f"etcd prefix {prefix} is already in use, possibly by another cluster: choose another prefix")


async def release_etcd_prefix(client: EtcdClient, prefix: str, token: str) -> None:
    """Release a reservation that was never filled."""
    keys = EtcdKeyLayout(prefix)
    response = await client.range(keys.pointer)
    if response.kvs and (pointer := decode_snapshot_pointer(response.first.value)).seeding and pointer.origin == token:
        await client.txn([compare_mod_revision(keys.pointer, response.first.mod_revision)], [delete_op(keys.pointer)])


async def seed_etcd_log(client: EtcdClient, prefix: str, token: str, index: int, state: bytes) -> None:
    """Seed the log with `state`, a snapshot of another log after entry `index`. Does nothing if it is already seeded.

    Raises Conflict if the prefix is not reserved for this migration.
    """
    keys = EtcdKeyLayout(prefix)
    response = await client.range(keys.pointer)
    pointer = decode_snapshot_pointer(response.first.value) if response.kvs else EtcdSnapshotPointer()
    if pointer.origin != token:
        raise Conflict(f"etcd prefix {prefix} is not reserved for this migration: check whether its keys were deleted")
    if not pointer.seeding:
        return
    written = await write_snapshot(client, keys, state)
    encoded = msgspec.json.encode(replace(written, index=index, origin=token))
    snapshot_key = keys.snapshot_prefix(written.id)
    deletes = [delete_op(keys.snapshots, snapshot_key), delete_op(prefix_end(snapshot_key), prefix_end(keys.snapshots))]
    await client.txn(
        [compare_mod_revision(keys.pointer, response.first.mod_revision)], [put_op(keys.pointer, encoded), *deletes]
    )


async def _read_origin_token(client: EtcdClient, keys: EtcdKeyLayout) -> str:
    response = await client.range(keys.pointer)
    return decode_snapshot_pointer(response.first.value).origin if response.kvs else ""
