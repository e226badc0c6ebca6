"""The shared cache's part of a node's session: which blobs the node holds goes up, questions where to get one come back answered.

Without a session nobody can be asked: blobs come from the upstream then.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import suppress

from common import wire
from common.errors import Unavailable
from common.ids import object_id
from worker.sharing.inventory import Inventory

ANSWER = 10.0  # seconds that the managers may take to answer, as long as the session lasts
RETURN = 3.0  # seconds within which a session that was lost may be followed by another: managers come and go
SPREAD = 2.0  # seconds over which nodes that have to tell everything do so: they may be many at once
GATHER = 0.05  # seconds that news waits for company
RENEW = 10.0  # seconds between two words that blobs are still arriving
CHUNK = 1000  # digests in one message

Send = Callable[[wire.Message], Awaitable[None]]


class BlobQuestions:
    """`serve` belongs to each session in turn; `receive` gets its messages. `grant_key`, `removed`: as the managers told last."""

    def __init__(self, inventory: Inventory) -> None:
        self._inventory = inventory
        self._send: Send | None = None
        self._lost = -RETURN  # when the last session ended, by the event loop's clock
        self._back = asyncio.Event()
        self._open: dict[str, asyncio.Future[wire.BlobSourceReply]] = {}
        self._news = asyncio.Event()
        self._told: dict[bytes, bool] = {}  # raw digest → whether it is public
        self._gone: list[bytes] = []
        self._anew = False
        self.grant_key = b""
        self.removed: frozenset[str] = frozenset()
        self.on_removed: Callable[[frozenset[str]], None] = lambda removed: None

    def nudge(self) -> None:
        """What the node holds has changed."""
        self._news.set()

    def give_up(self, digest: str) -> None:
        """The node receives the blob no more, and does not have it."""
        self._gone.append(raw(digest))
        self._news.set()

    @property
    def connected(self) -> bool:
        """Whether there is a manager to ask."""
        return self._send is not None

    def receive(self, message: wire.BlobSourceReply | wire.Recount | wire.MembershipUpdate) -> None:
        match message:
            case wire.BlobSourceReply():
                waiting = self._open.get(message.id)
                if waiting is not None and not waiting.done():
                    waiting.set_result(message)
            case wire.Recount():
                self._anew = True
                self._news.set()
            case wire.MembershipUpdate():
                self.grant_key, self.removed = message.grant_key, frozenset(message.removed)
                self.on_removed(self.removed)

    async def _session(self) -> Send:
        """The present session's; one that was lost a moment ago is waited for. Raises Unavailable."""
        with suppress(TimeoutError):
            async with asyncio.timeout_at(self._lost + RETURN):
                while self._send is None:
                    self._back.clear()
                    await self._back.wait()
        if self._send is None:
            raise Unavailable("no manager can be asked which node has the blob")
        return self._send

    async def ask(
        self,
        digest: str,
        *,
        proved: bool = False,
        public: bool = False,
        avoid: Iterable[str] = (),
        upstream: bool = True,
        joins: bool = True,
    ) -> wire.BlobSourceReply:
        """Where to get a blob. Raises Unavailable where no manager answers."""
        question = wire.BlobSourceRequest(
            id=object_id(),
            digest=raw(digest),
            proved=proved,
            public=public,
            avoid=[*avoid],
            upstream=upstream,
            joins=joins,
        )
        try:
            async with asyncio.timeout(ANSWER):
                while True:
                    with suppress(ConnectionError):
                        return await self._answer(await self._session(), question)
                    await asyncio.sleep(GATHER)  # the session has ended: the next one's manager is asked
        except TimeoutError:
            raise Unavailable("the manager does not answer which node has the blob") from None

    async def _answer(self, send: Send, question: wire.BlobSourceRequest) -> wire.BlobSourceReply:
        """Raises ConnectionError where the session ends first."""
        waiting: asyncio.Future[wire.BlobSourceReply] = asyncio.get_running_loop().create_future()
        self._open[question.id] = waiting
        try:
            await send(question)
            return await waiting
        finally:
            del self._open[question.id]

    async def serve(self, send: Send) -> None:
        """Tell what the node holds for as long as the session lasts."""
        self._told, self._send = {}, send
        self._back.set()
        try:
            await asyncio.sleep(random.random() * SPREAD)
            while True:
                await self._tell(send)
                with suppress(TimeoutError):
                    async with asyncio.timeout(RENEW):
                        await self._news.wait()
                        await asyncio.sleep(random.random() * SPREAD if self._anew else GATHER)
        finally:
            self._send = None
            self._lost = asyncio.get_running_loop().time()
            for waiting in self._open.values():
                if not waiting.done():
                    waiting.set_exception(ConnectionResetError("the session has ended"))

    async def _tell(self, send: Send) -> None:
        self._news.clear()
        if self._anew:
            self._told, self._anew = {}, False
        now = await self._inventory.look()
        gained = [digest for digest, public in now.items() if self._told.get(digest) != public]
        receiving = self._inventory.receiving()
        again = {arriving.digest for arriving in receiving}  # to say that these are lost would cost them their places
        lost = [*self._gone, *(digest for digest in self._told if digest not in now and digest not in again)]
        self._gone.clear()
        self._told = now
        for digests in _chunks(lost):
            await send(wire.Holds(lost=digests))
        for digests in _chunks(gained):
            public = [digest for digest in digests if now[digest]]
            await send(wire.Holds(public=public, private=[digest for digest in digests if not now[digest]]))
        if receiving:
            await send(wire.Holds(receiving=receiving[:CHUNK]))


def raw(digest: str) -> bytes:
    """As it goes over the wire."""
    return bytes.fromhex(digest.removeprefix("sha256:"))


def _chunks(digests: list[bytes]) -> Iterator[list[bytes]]:
    for at in range(0, len(digests), CHUNK):
        yield digests[at : at + CHUNK]
