"""Tracks the callers that wait on a Raft member: proposals wait for their entry to be applied, and reads for their read index.

Each entry is prefixed with its proposer's token and sequence number, so the proposer recognizes it even if it was forwarded.
"""

from __future__ import annotations

import asyncio
import secrets
import struct
from collections.abc import Callable, Iterable, Iterator

from common.errors import ShoalError, TooLarge, Unavailable
from manager.store.log import not_leader_error

_HEADER = struct.Struct("<8sQ")
MAX_BATCH_BYTES = 1 << 20  # of proposals per message
MAX_PENDING_PROPOSALS = 10_000
MAX_PROPOSAL_BYTES = 32 << 20  # a larger entry could delay heartbeats enough to trigger an election
Proposal = tuple[int, float, asyncio.Future[int]]  # deadline in ticks, start time, result


class PendingProposals:
    """Holds a future for each pending proposal, which resolves to the entry's index or to the error that rejected it."""

    def __init__(self, observe: Callable[[float], None]) -> None:
        """Report to `observe` how many seconds each proposal takes to be applied."""
        self._observe = observe
        self._token = secrets.token_bytes(8)
        self._sequence = 0
        self._pending: dict[int, Proposal] = {}
        self._queue: dict[int, bytes] = {}  # not yet submitted to a leader
        self._fenced: dict[int, int] = {}  # queued leader-only proposals → required term

    def add(self, data: bytes, deadline: int, term: int = 0) -> asyncio.Future[int]:
        """Queue `data` and return a future that times out at tick `deadline`. A nonzero `term` limits the proposal to that term.

        Raises TooLarge, or Unavailable if too many proposals are pending.
        """
        if len(data) > MAX_PROPOSAL_BYTES:
            raise TooLarge(
                f"change is too large: {len(data) >> 20} MiB exceeds the limit of {MAX_PROPOSAL_BYTES >> 20} MiB"
            )
        if len(self._pending) >= MAX_PENDING_PROPOSALS:
            raise Unavailable(f"too many pending changes (limit {MAX_PENDING_PROPOSALS}): try again later")
        self._sequence += 1
        loop = asyncio.get_running_loop()
        future: asyncio.Future[int] = loop.create_future()
        self._pending[self._sequence] = (deadline, loop.time(), future)
        self._queue[self._sequence] = _HEADER.pack(self._token, self._sequence) + data
        if term:
            self._fenced[self._sequence] = term
        return future

    def fail_other_terms(self, term: int) -> None:
        """Fail queued leader-only proposals of other terms. `term` is this member's term as leader, or 0 if it is not the leader."""
        for seq in [seq for seq, required in self._fenced.items() if required != term]:
            del self._fenced[seq]
            self._queue.pop(seq, None)
            if (proposal := self._pending.pop(seq, None)) is not None:
                _fail(proposal[2], not_leader_error())

    @property
    def count(self) -> int:
        return len(self._pending)

    def queued(self) -> list[bytes]:
        return list(self._queue.values())

    def mark_submitted(self) -> None:
        self._queue.clear()
        self._fenced.clear()

    def resolve(self, entry: bytes, index: int, error: ShoalError | None) -> None:
        token, seq = _HEADER.unpack_from(entry)
        if token != self._token or (proposal := self._pending.pop(seq, None)) is None:
            return
        _, started, future = proposal
        self._observe(future.get_loop().time() - started)
        if future.done():
            return
        if error is None:
            future.set_result(index)
        else:
            future.set_exception(error)

    def expire(self, now: int) -> None:
        """Fail the proposals whose deadline has passed at tick `now`. Relies on deadlines being added in order."""
        while self._pending:
            seq, (deadline, _, future) = next(iter(self._pending.items()))
            if deadline > now:
                return
            del self._pending[seq]
            self._queue.pop(seq, None)
            self._fenced.pop(seq, None)
            _fail(future, Unavailable("timed out waiting for a quorum of managers; the change may still commit later"))

    def fail(self, error: ShoalError, *, submitted_only: bool = False) -> None:
        for seq in [seq for seq in self._pending if not (submitted_only and seq in self._queue)]:
            self._queue.pop(seq, None)
            self._fenced.pop(seq, None)
            _fail(self._pending.pop(seq)[2], error)


def split_into_batches(entries: Iterable[bytes]) -> Iterator[list[bytes]]:
    batch: list[bytes] = []
    size = 0
    for entry in entries:
        if batch and size + len(entry) > MAX_BATCH_BYTES:
            yield batch
            batch, size = [], 0
        batch.append(entry)
        size += len(entry)
    yield batch


class PendingLinearizableReads:
    """Tracks linearizable reads, which wait first for a read index and then for that index to be applied."""

    def __init__(self) -> None:
        self._ticket = 0
        self._unsent: list[asyncio.Future[None]] = []
        self._awaiting_index: dict[int, list[asyncio.Future[None]]] = {}
        self._awaiting_apply: list[tuple[int, list[asyncio.Future[None]]]] = []

    def add(self) -> asyncio.Future[None]:
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._unsent.append(future)
        return future

    def issue_ticket(self) -> int:
        """Assign one ticket to all reads that lack one and return it, or 0 if there are none."""
        if not self._unsent:
            return 0
        self._ticket += 1
        self._awaiting_index[self._ticket], self._unsent = self._unsent, []
        return self._ticket

    def on_read_index(self, ticket: int, index: int) -> None:
        if (futures := self._awaiting_index.pop(ticket, None)) is not None:
            self._awaiting_apply.append((index, futures))

    def on_applied(self, index: int) -> None:
        done = [futures for target, futures in self._awaiting_apply if target <= index]
        if done:
            self._awaiting_apply = [(target, futures) for target, futures in self._awaiting_apply if target > index]
        for future in (f for futures in done for f in futures):
            if not future.done():
                future.set_result(None)

    def retry(self) -> None:
        """Requeue the reads that have no read index yet, for example after a leader change."""
        in_flight, self._awaiting_index = self._awaiting_index, {}
        self._unsent.extend(future for futures in in_flight.values() for future in futures if not future.done())

    def fail(self, error: ShoalError) -> None:
        self.retry()
        waiting = [*self._unsent, *(f for _, futures in self._awaiting_apply for f in futures)]
        self._unsent, self._awaiting_apply = [], []
        for future in waiting:
            _fail(future, error)


def strip_proposal_header(entry: bytes) -> bytes:
    return entry[_HEADER.size :]


def _fail(future: asyncio.Future[int] | asyncio.Future[None], error: ShoalError) -> None:
    if not future.done():
        future.set_exception(error)
