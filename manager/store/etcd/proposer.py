"""Batches proposals into etcd txns, and resolves each one with its index once it is applied locally.

A frame is written at most once, even if its txn is retried: the txn requires that the key does not exist and that the epoch in
the key's name is current. Frames are deleted only in past epochs, so a delayed request cannot recreate one.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import deque
from collections.abc import Sequence

import msgspec

from common.errors import ShoalError, Unavailable
from manager.store.etcd.applier import ApplyResults, EtcdLogApplier
from manager.store.etcd.client import EtcdClient
from manager.store.etcd.election import EtcdLeaderElection
from manager.store.etcd.keys import EtcdKeyLayout, EtcdLogFrame, etcd_part_key, split_into_parts
from manager.store.etcd.loader import decode_snapshot_pointer
from manager.store.etcd.wire import (
    KeyValue,
    Op,
    TxnResponse,
    compare_create_revision,
    compare_mod_revision,
    get_op,
    put_op,
)
from manager.store.log import not_leader_error

MAX_PENDING_PROPOSALS = 10_000
MAX_FRAME_BYTES = 1 << 20  # leaves space for keys and compares within etcd's 1.5 MiB request limit
MAX_FRAME_ENTRIES = 2_000
MAX_TXNS_IN_FLIGHT = 2
_encode = msgspec.msgpack.Encoder().encode


class EtcdLogProposal(msgspec.Struct, gc=False):
    data: bytes
    fence: int  # required fencing token, or 0 for none
    future: asyncio.Future[int]


class EtcdLogProposer:
    """Writes proposals to etcd. Each proposal fails after `timeout` seconds."""

    def __init__(self, client: EtcdClient, keys: EtcdKeyLayout, election: EtcdLeaderElection, timeout: float) -> None:
        self._client = client
        self._keys = keys
        self._election = election
        self._timeout = timeout
        self._token = secrets.token_hex(8).encode()
        self._sequence = 0
        self._queue: deque[EtcdLogProposal] = deque()
        self._sent: dict[bytes, list[EtcdLogProposal]] = {}
        self._wake = asyncio.Event()
        self._pending_count = 0

    async def propose(self, data: bytes, fence: int = 0) -> int:
        """See `ConsensusLog.propose`."""
        if self._pending_count >= MAX_PENDING_PROPOSALS:
            raise Unavailable(f"too many pending changes (limit {MAX_PENDING_PROPOSALS}): try again later")
        proposal = EtcdLogProposal(data, fence, asyncio.get_running_loop().create_future())
        self._queue.append(proposal)
        self._wake.set()
        self._pending_count += 1
        try:
            async with asyncio.timeout(self._timeout):
                return await proposal.future
        except TimeoutError:
            raise Unavailable("timed out committing the change to etcd; it may still commit later") from None
        finally:
            self._pending_count -= 1

    async def run(self, follower: EtcdLogApplier) -> None:
        """Send queued proposals until cancelled."""
        slots = asyncio.Semaphore(MAX_TXNS_IN_FLIGHT)
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    await slots.acquire()
                    group.create_task(self._send(await self._next_batch(), follower, slots))
        finally:
            closed = Unavailable("cannot commit changes: the log is closed")
            _fail([*self._queue, *(p for sent in self._sent.values() for p in sent)], closed)

    def on_frame_applied(self, name: bytes, results: ApplyResults) -> None:
        """Resolve the proposals of an applied frame, if this replica sent it."""
        for proposal, (index, error) in zip(self._sent.pop(name, ()), results, strict=False):
            if proposal.future.done():
                continue
            if error is None:
                proposal.future.set_result(index)
            else:
                proposal.future.set_exception(error)

    async def _next_batch(self) -> list[EtcdLogProposal]:
        """Wait for proposals, and return a batch that fits in one txn and shares one fencing token."""
        while True:
            while self._queue and self._queue[0].future.done():  # the caller gave up
                self._queue.popleft()
            if self._queue:
                break
            self._wake.clear()
            await self._wake.wait()
        batch = [self._queue.popleft()]
        size = len(batch[0].data)
        while self._queue and len(batch) < MAX_FRAME_ENTRIES and self._queue[0].fence == batch[0].fence:
            size += len(self._queue[0].data) + 8
            if size > MAX_FRAME_BYTES:
                break
            batch.append(self._queue.popleft())
        return batch

    async def _send(self, batch: list[EtcdLogProposal], applier: EtcdLogApplier, slots: asyncio.Semaphore) -> None:
        self._sequence += 1
        name = self._token + b".%x" % self._sequence
        self._sent[name] = batch
        try:
            try:
                revision = await self._commit(name, batch, applier)
            finally:
                slots.release()
            await applier.wait_for_revision(revision)
            # A proposal is still pending here only if a snapshot replaced the frame before this replica read it.
            _fail(
                batch,
                Unavailable(
                    "the change was committed, but its result is unknown: check the current state before retrying"
                ),
            )
        except ShoalError as error:
            _fail(batch, error)
        finally:
            self._sent.pop(name, None)

    async def _commit(self, name: bytes, batch: list[EtcdLogProposal], applier: EtcdLogApplier) -> int:
        """Write the frame and return its revision. Raises Unavailable, in which case the frame may still have committed."""
        epoch, fence = applier.epoch, batch[0].fence
        while True:
            frame = await self._prepare_frame(epoch, name, [proposal.data for proposal in batch])
            key = self._keys.entry_key(epoch, name)
            compare = [
                compare_create_revision(key, 0),
                compare_mod_revision(self._keys.pointer, epoch),
                *self._election.fencing_txn_conditions(fence),
            ]
            result = await self._client.txn(
                compare, [put_op(key, frame), put_op(self._keys.head, b"")], [get_op(key), get_op(self._keys.pointer)]
            )
            if result.succeeded:
                return result.header.revision
            existing, pointer = (response.response_range.first for response in result.responses)
            if existing.mod_revision:  # an earlier attempt succeeded
                return existing.mod_revision
            epoch = _next_epoch(epoch, pointer, fence)

    async def _prepare_frame(self, epoch: int, name: bytes, entries: Sequence[bytes]) -> bytes:
        """Return the entry key's value. An oversized entry is first written as parts, which have no effect until that key exists."""
        if sum(map(len, entries)) <= MAX_FRAME_BYTES:
            return _encode(EtcdLogFrame(list(entries)))
        parts = split_into_parts(entries[0], MAX_FRAME_BYTES)
        prefix = self._keys.entry_parts_prefix(epoch, name)
        for number, data in enumerate(parts):
            await self._put_part(etcd_part_key(prefix, number), data)
        return _encode(EtcdLogFrame([], len(parts)))

    async def _put_part(self, key: bytes, data: bytes) -> TxnResponse:
        ops: list[Op] = [put_op(key, data)]
        return await self._client.txn([], ops)


def _next_epoch(epoch: int, pointer: KeyValue, fence: int) -> int:
    """Return the epoch in which to retry a frame that was not found. Raises Unavailable if a retry is unsafe."""
    if pointer.mod_revision == epoch:
        assert fence  # no other compare can have failed
        raise not_leader_error()
    if not pointer.mod_revision:
        raise Unavailable(
            "the change was not committed because the log no longer exists in etcd: check whether etcd was recreated or restored"
        )
    if decode_snapshot_pointer(pointer.value).previous != epoch:  # the frame may have committed and then been compacted
        raise Unavailable("cannot determine whether the change was committed: this manager has fallen behind etcd")
    return pointer.mod_revision


def _fail(proposals: Sequence[EtcdLogProposal], error: ShoalError) -> None:
    for proposal in proposals:
        if not proposal.future.done():
            proposal.future.set_exception(error)
