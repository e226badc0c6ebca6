"""The cluster's users as this node knows them: its manager tells of each change, so no request has to ask.

Without a manager that is in touch with the others nobody here can tell who was removed: then all users are refused.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import NamedTuple

import aiohttp
import msgspec

from common import tickets, users
from common.errors import ShoalError, Unauthorized, Unavailable
from common.users import Known, Shown
from worker.membership.manager import Manager
from worker.membership.membership import Membership

RETRY = 0.1  # seconds between tries to hear this node's manager
BEAT = 2.0  # seconds between looks whether it is in touch with the others
STALE = 10.0  # seconds after which what it has said is not enough any more
PATIENCE = 5.0  # seconds that a request waits for a manager that is starting

_decode = msgspec.json.Decoder(users.Told).decode


class Pass(NamedTuple):
    """What a user has shown: by its digest."""

    user: Known
    digest: bytes


class Users:
    """`run` follows the manager; the rest answers from memory."""

    def __init__(self, manager: Manager, membership: Membership) -> None:
        self._manager = manager
        self._membership = membership
        self._known: dict[str, Known] = {}  # by id
        self._shown: dict[bytes, tuple[Known, Shown]] = {}  # by the digest of a token or a certificate
        self._told: dict[bytes, float] = {}  # when the manager was last told of a use, on the loop's clock
        self._used: dict[str, set[bytes]] = {}  # what it is to be told of: digests by users' ids
        self._current = asyncio.Event()
        self._learnt = asyncio.Event()  # set, and replaced, with all that the manager tells
        self._heard = 0.0  # when the manager was last in touch with the others, on the loop's clock
        self._open: dict[int, tuple[Pass, asyncio.WriteTransport]] = {}

    async def by_token(self, token: str) -> Pass:
        """Raises Unauthorized, Unavailable."""
        return await self._by(users.digest(token.encode()), "token")

    async def by_certificate(self, der: bytes) -> Pass:
        """Of a certificate that TLS has verified. Raises Unauthorized, Unavailable."""
        return await self._by(users.digest(der), "certificate")

    async def by_ticket(self, key: str) -> Pass:
        """Raises Unauthorized, Unavailable."""
        if not (digest := await self._of_ticket("DELETE", key)):
            raise Unauthorized("this ticket was used, or is too old: ask for another one")
        return await self._by(digest, "ticket's token")

    async def ticket(self, token: str, address: str) -> str:
        """For one request of the token's user at the address. Raises Unauthorized, Unavailable."""
        shown = await self.by_token(token)
        ticket, key = tickets.new(address)
        await self._of_ticket("PUT", key, shown.digest)
        return ticket

    async def _of_ticket(self, method: str, key: str, digest: bytes = b"") -> bytes:
        self._manager.require()
        return await self._manager.ask(method, tickets.PATH.format(key=key), digest, wait=False)

    async def _by(self, digest: bytes, what: str) -> Pass:
        if refusal := self._membership.refusal():
            raise Unavailable(f"only managers know the cluster's users. {refusal}")
        try:
            async with asyncio.timeout(PATIENCE):
                await self._current.wait()
        except TimeoutError:
            raise Unavailable(
                "this node's manager is away, or out of touch with the others: until it is back, nobody can tell here who "
                "the cluster's users are. Use another manager's node, or try again"
            ) from None
        user, shown = self._shown.get(digest) or (None, None)
        if user is None or shown is None or shown.until <= time.time():
            raise Unauthorized(
                f"this {what} is no user's of the cluster, or has ended: an admin renews it by `shoal user renew`"
            )
        self._use(user, shown)
        return Pass(user, digest)

    async def page_token(self, token: str) -> str:
        """One for a page, which ends some hours after its last use, for who has shown another one. Raises Unauthorized, Unavailable."""
        user, digest = await self.by_token(token)
        answer = await self._manager.ask("POST", users.PAGE, users.PageRequest(user.id, digest), wait=False)
        made = msgspec.json.decode(answer, type=users.PageToken).token
        await self._heard_of(made)
        return made or token

    async def provider(self) -> bytes:
        """users.Provider, as JSON. Raises Unavailable."""
        self._manager.require()
        return await self._manager.ask("GET", users.PROVIDER)

    async def sign_in(self, asked: users.SignIn) -> users.SignedIn:
        """By the provider's answer. Raises Unauthorized, Forbidden, Unavailable."""
        self._manager.require()
        answer = await self._manager.ask("POST", users.PROVIDER, asked, wait=False)
        made = msgspec.json.decode(answer, type=users.SignedIn)
        await self._heard_of(made.token)
        return made

    async def _heard_of(self, token: str) -> None:
        """Whoever has a new token may use it at once."""
        with suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE):
                while token and users.digest(token.encode()) not in self._shown:
                    await self._learnt.wait()

    async def end_page(self, token: str) -> None:
        """End a page's token; another one stays as it is. Raises Unauthorized, Unavailable."""
        user, digest = await self.by_token(token)
        await self._manager.ask("DELETE", users.PAGE, users.PageRequest(user.id, digest), wait=False)

    def _use(self, user: Known, shown: Shown) -> None:
        """The manager is told once in a while."""
        now = asyncio.get_running_loop().time()
        if time.time() - shown.noted > users.NOTED and now - self._told.get(shown.digest, -users.NOTED) >= users.NOTED:
            self._used.setdefault(user.id, set()).add(shown.digest)

    async def _tell(self) -> None:
        """What stays open is in use, too."""
        for passed, _ in self._open.values():
            if known := self._shown.get(passed.digest):
                self._use(*known)
        if not self._used:
            return
        used, self._used = self._used, {}
        now = asyncio.get_running_loop().time()
        self._told = {digest: at for digest, at in self._told.items() if now - at < users.NOTED}
        self._told |= {digest: now for digests in used.values() for digest in digests}
        told = users.Used({id: [*digests] for id, digests in used.items()})
        with suppress(ShoalError):
            await self._manager.ask("POST", users.USED, told, wait=False)

    @contextmanager
    def listed(self, shown: Pass, transport: asyncio.WriteTransport | None) -> Iterator[None]:
        """What the user has open is cut as soon as he may not have it any more."""
        if transport is None:
            yield
            return
        key = id(place := (shown, transport))
        self._open[key] = place
        try:
            yield
        finally:
            del self._open[key]

    async def run(self) -> None:
        """Follow the manager, for ever."""
        clock = asyncio.get_running_loop().time
        while True:
            manages = self._membership.manages
            if manages:
                with suppress(aiohttp.ClientError, OSError, ShoalError, TimeoutError, msgspec.DecodeError):
                    async with asyncio.timeout(STALE) as limit, self._looking(limit):
                        async for line in self._manager.lines(users.PATH):
                            self._learn(_decode(line))
            self._current.clear()
            if clock() - self._heard >= STALE:
                self._cut(lambda shown: False)
            await asyncio.sleep(RETRY if manages else BEAT)

    @asynccontextmanager
    async def _looking(self, limit: asyncio.Timeout) -> AsyncIterator[None]:
        """Put the limit off as long as the manager is in touch with the others, for which it is asked only where there are users."""

        async def look() -> None:
            while True:
                await asyncio.sleep(BEAT)
                with suppress(ShoalError):
                    if self._known:
                        await self._manager.ask("GET", users.CURRENT)
                    if self._current.is_set() and not limit.expired():
                        self._heard = asyncio.get_running_loop().time()
                        limit.reschedule(self._heard + STALE)
                self._cut(self._may_stay)

        async def tell() -> None:
            while True:
                await asyncio.sleep(BEAT)
                await self._tell()

        tasks = [asyncio.create_task(work()) for work in (look, tell)]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    def _learn(self, told: users.Told) -> None:
        for id in [*self._known] if told.all else (*told.gone, *(user.id for user in told.users)):
            if known := self._known.pop(id, None):
                for shown in known.shown:
                    self._shown.pop(shown.digest, None)
        for user in told.users:
            self._known[user.id] = user
            self._shown |= {shown.digest: (user, shown) for shown in user.shown}
        self._cut(self._may_stay)
        self._learnt.set()
        self._learnt = asyncio.Event()
        if told.all:
            self._heard = asyncio.get_running_loop().time()
            self._current.set()

    def _may_stay(self, passed: Pass) -> bool:
        user, shown = self._shown.get(passed.digest) or (None, None)
        return (
            user is not None
            and shown is not None
            and _rights(user) == _rights(passed.user)
            and shown.until > time.time()
        )

    def _cut(self, may_stay: Callable[[Pass], bool]) -> None:
        for shown, transport in self._open.values():
            if not may_stay(shown):
                transport.abort()


def _rights(user: Known) -> tuple[str, tuple[str, ...]]:
    return user.role, user.stacks
