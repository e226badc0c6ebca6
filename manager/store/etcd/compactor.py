"""Takes snapshots in etcd. The leader writes the state in parts, then activates them and deletes older data in one fenced txn.

If the leader was deposed, the txn fails and leaves only orphaned parts, which the next snapshot deletes. Reads already in progress are
served from etcd's history. The previous epoch's frames remain until the next snapshot, so that a retried txn can detect whether its
first attempt succeeded.
"""

from __future__ import annotations

import asyncio
import hashlib
import secrets

import msgspec
import structlog
from msgspec.structs import replace

from common.errors import NoSpace, Unavailable
from manager.store.etcd.applier import EtcdLogApplier
from manager.store.etcd.client import EtcdClient
from manager.store.etcd.election import EtcdLeaderElection
from manager.store.etcd.keys import EtcdKeyLayout, EtcdSnapshotPointer, etcd_part_key, split_into_parts
from manager.store.etcd.wire import compare_mod_revision, delete_op, prefix_end, put_op
from manager.store.leadership import run_while_leader
from manager.store.log import ReplicatedStateMachine

log = structlog.get_logger()
PART_SIZE = 1 << 20  # bytes
RETRY_DELAY = 10.0  # seconds


class EtcdLogCompactor:
    """Takes a snapshot after `every` entries or `size` bytes of entries."""

    def __init__(
        self,
        client: EtcdClient,
        keys: EtcdKeyLayout,
        election: EtcdLeaderElection,
        machine: ReplicatedStateMachine,
        every: int,
        size: int,
    ) -> None:
        self._client = client
        self._keys = keys
        self._election = election
        self._machine = machine
        self.every = every
        self._size = size
        self.snapshots_taken = 0

    async def run(self, applier: EtcdLogApplier) -> None:
        """Take snapshots while this manager is the leader, until cancelled."""
        await run_while_leader(self._election, lambda: self._run_term(applier))

    async def _run_term(self, applier: EtcdLogApplier) -> None:
        while True:
            applier.frame_applied.clear()
            if not self._should_snapshot(applier):
                await applier.frame_applied.wait()
                continue
            try:
                await self._compact(applier)
            except (Unavailable, NoSpace) as error:
                log.warning("failed to save snapshot to etcd", error=error.message)
                await asyncio.sleep(RETRY_DELAY)

    def _should_snapshot(self, applier: EtcdLogApplier) -> bool:
        entries = applier.index - applier.pointer.index
        return entries >= self.every or applier.size >= self._size

    async def _compact(self, applier: EtcdLogApplier) -> None:
        fence, epoch = self._election.fencing_token(), applier.epoch
        index, revision, encode = applier.index, applier.revision, self._machine.snapshot()
        if not fence:
            raise Unavailable("this manager is no longer the leader")
        state = await asyncio.to_thread(encode)
        written = await write_snapshot(self._client, self._keys, state)
        pointer = replace(written, index=index, revision=revision, previous=epoch, origin=applier.pointer.origin)
        prefix = self._keys.snapshot_prefix(pointer.id)
        response = await self._client.txn(
            [*self._election.fencing_txn_conditions(fence), compare_mod_revision(self._keys.pointer, epoch)],
            [
                put_op(self._keys.pointer, msgspec.json.encode(pointer)),
                delete_op(self._keys.entries, self._keys.epoch_prefix(self._keys.entries, epoch)),
                delete_op(self._keys.parts, self._keys.epoch_prefix(self._keys.parts, epoch)),
                delete_op(self._keys.snapshots, prefix),
                delete_op(prefix_end(prefix), prefix_end(self._keys.snapshots)),
            ],
        )
        self.snapshots_taken += response.succeeded
        await applier.wait_for_revision(response.header.revision if response.succeeded else 0)
        log.info("saved snapshot to etcd", index=index, parts=pointer.parts, counts=response.succeeded)


async def write_snapshot(client: EtcdClient, keys: EtcdKeyLayout, state: bytes) -> EtcdSnapshotPointer:
    """Write a snapshot's parts and return a pointer that describes them. The pointer is not stored yet."""
    id = secrets.token_hex(8)
    parts = split_into_parts(state, PART_SIZE)
    for number, data in enumerate(parts):
        await client.txn([], [put_op(etcd_part_key(keys.snapshot_prefix(id), number), data)])
    return EtcdSnapshotPointer(id=id, parts=len(parts), digest=hashlib.sha256(state).hexdigest())
