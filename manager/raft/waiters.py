"""Who waits for what in a member: proposals for their entry to be applied, readers for an index to be applied.

Entries carry their proposer's token and number in front of the data, so that the proposer recognises its own, on
whichever member it proposed.
"""

from __future__ import annotations

import asyncio
import secrets
import struct
from collections.abc import Callable, Iterable, Iterator

from common.errors import ShoalError, TooLarge, Unavailable
from manager.store.log import not_leader_error

_HEADER = struct.Struct("<8sQ")
MAX_BATCH_BYTES = 1 << 20  # bytes of proposals that travel in one message
MAX_PENDING_PROPOSALS = 10_000  # proposals that may wait at once
MAX_PROPOSAL_BYTES = (
    32 << 20
)  # bytes of a proposal: heartbeats wait behind it, and a leader that is not heard is replaced
Proposal = tuple[int, float, asyncio.Future[int]]  # deadline in ticks, when it began, what its proposer waits for


class PendingProposals:
    """Futures of proposals by number; each resolves to the index of its entry, or to why it did nothing."""

    def __init__(self, observe: Callable[[float], None]) -> None:
        """`observe` is told how many seconds passed until each proposal was applied."""
        self._observe = observe
        self._token = secrets.token_bytes(8)
        self._sequence = 0
        self._pending: dict[int, Proposal] = {}
        self._queue: dict[int, bytes] = {}  # not offered to a leader yet
        self._fenced: dict[int, int] = {}  # of these, the ones that only this member may take, and in which term

    def add(self, data: bytes, deadline: int, term: int = 0) -> asyncio.Future[int]:
        """Queue `data`; its future fails at tick `deadline`. A `term` fences it: see `fence`. Raises Unavailable where
        too many wait, TooLarge."""
        if len(data) > MAX_PROPOSAL_BYTES:
            raise TooLarge(
                f"a change of {len(data) >> 20} MiB is too large: the managers agree on {MAX_PROPOSAL_BYTES >> 20} at once"
            )
        if len(self._pending) >= MAX_PENDING_PROPOSALS:
            raise Unavailable(f"{MAX_PENDING_PROPOSALS} changes wait to be committed already: try again in a moment")
        self._sequence += 1
        loop = asyncio.get_running_loop()
        future: asyncio.Future[int] = loop.create_future()
        self._pending[self._sequence] = (deadline, loop.time(), future)
        self._queue[self._sequence] = _HEADER.pack(self._token, self._sequence) + data
        if term:
            self._fenced[self._sequence] = term
        return future

    def fence(self, term: int) -> None:
        """This member leads in `term` (0: not at all): fail what is queued for its leadership in another."""
        for number in [number for number, wanted in self._fenced.items() if wanted != term]:
            del self._fenced[number]
            self._queue.pop(number, None)
            if (found := self._pending.pop(number, None)) is not None:
                _fail(found[2], not_leader_error())

    @property
    def count(self) -> int:
        """How many wait."""
        return len(self._pending)

    def queued(self) -> list[bytes]:
        """The entries that nobody has taken yet."""
        return list(self._queue.values())

    def mark_submitted(self) -> None:
        """A leader took all that was queued."""
        self._queue.clear()
        self._fenced.clear()

    def resolve(self, entry: bytes, index: int, error: ShoalError | None) -> None:
        token, number = _HEADER.unpack_from(entry)
        if token != self._token or (found := self._pending.pop(number, None)) is None:
            return
        _, begun, future = found
        self._observe(future.get_loop().time() - begun)
        if future.done():
            return
        if error is None:
            future.set_result(index)
        else:
            future.set_exception(error)

    def expire(self, now: int) -> None:
        """Fail what waited until tick `now`; deadlines were given in order."""
        while self._pending:
            number, (deadline, _, future) = next(iter(self._pending.items()))
            if deadline > now:
                return
            del self._pending[number]
            self._queue.pop(number, None)
            self._fenced.pop(number, None)
            _fail(future, Unavailable("no quorum of managers took the change in time; it may still commit later"))

    def fail(self, error: ShoalError, *, offered: bool = False) -> None:
        """Fail everything that waits, or only what was offered to a leader."""
        for number in [number for number in self._pending if not (offered and number in self._queue)]:
            self._queue.pop(number, None)
            self._fenced.pop(number, None)
            _fail(self._pending.pop(number)[2], error)


def split_into_batches(entries: Iterable[bytes]) -> Iterator[list[bytes]]:
    """The same in pieces that go into one message each: a follower passes on what waits."""
    batch: list[bytes] = []
    size = 0
    for entry in entries:
        if batch and size + len(entry) > MAX_BATCH_BYTES:
            yield batch
            batch, size = [], 0
        batch.append(entry)
        size += len(entry)
    yield batch


class PendingReads:
    """Readers: first they wait for a ticket's index, then for that index to be applied."""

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
        """A ticket for all that wait without one; 0 where there are none."""
        if not self._unsent:
            return 0
        self._ticket += 1
        self._awaiting_index[self._ticket], self._unsent = self._unsent, []
        return self._ticket

    def on_read_index(self, ticket: int, index: int) -> None:
        if (futures := self._awaiting_index.pop(ticket, None)) is not None:
            self._awaiting_apply.append((index, futures))

    def on_applied(self, index: int) -> None:
        done = [futures for wanted, futures in self._awaiting_apply if wanted <= index]
        if done:
            self._awaiting_apply = [(wanted, futures) for wanted, futures in self._awaiting_apply if wanted > index]
        for future in (f for futures in done for f in futures):
            if not future.done():
                future.set_result(None)

    def retry(self) -> None:
        """The leader that was asked is gone: ask anew."""
        asked, self._awaiting_index = self._awaiting_index, {}
        self._unsent.extend(future for futures in asked.values() for future in futures if not future.done())

    def fail(self, error: ShoalError) -> None:
        self.retry()
        waiting = [*self._unsent, *(f for _, futures in self._awaiting_apply for f in futures)]
        self._unsent, self._awaiting_apply = [], []
        for future in waiting:
            _fail(future, error)


def strip_proposal_header(entry: bytes) -> bytes:
    """The data that was proposed."""
    return entry[_HEADER.size :]


def _fail(future: asyncio.Future[int] | asyncio.Future[None], error: ShoalError) -> None:
    if not future.done():
        future.set_exception(error)
