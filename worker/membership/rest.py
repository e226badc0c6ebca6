"""On a node that is alone and has no services, the manager rests: its process ends, and starts again for the first request that needs it.

It takes nearly half of the daemons' memory, and many machines only run containers. What clients ask all the time (`info`, the
networks) cannot change while it rests, so these answers are kept.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any, NamedTuple

import msgspec
import structlog

from common.backoff import Backoff
from common.errors import ShoalError
from common.identity.client import ManagerClient
from common.rest import PATH, Duty
from common.within import within
from worker.membership.membership import Membership

INFO = "/shoal/v1/swarm-info"
SOON = 3.0  # seconds that a manager stays for which nobody has asked
LINGER = 120.0  # seconds that it stays after a request: who has asked once will ask again
LONGEST = 3000.0  # seconds of a rest: what the node used waits for an hour (worker/session/usage.py)
PATIENCE = 30.0  # seconds that it may take to come back
_LOOK = 0.01

log = structlog.get_logger()


class Left(NamedTuple):
    """What a manager answered before it went to rest: its part of `info`, the list of networks, and Duty.networks."""

    info: dict[str, Any]
    networks: list[dict[str, Any]]
    network_names: dict[str, str]


class Rest:
    """Every request to the manager is made inside `use()`. `left` is None while it does not rest. `own`: its address."""

    def __init__(self, membership: Membership, client: ManagerClient, own: str) -> None:
        self._membership = membership
        self._client = client
        self._own = own
        self.left: Left | None = None
        self._open = 0  # requests
        self._begun = 0  # requests, ever
        self._until = 0.0  # on the loop's clock
        self._called = asyncio.Event()
        self._listens, self._ready = asyncio.Event(), asyncio.Event()
        self._listens.set()
        self._ready.set()

    @asynccontextmanager
    async def use(self, *, lingers: bool = True) -> AsyncIterator[None]:
        """The manager runs for this block. Without `lingers` one that ran before does not stay any longer for it."""
        lingers = lingers or self.left is not None
        self._open += 1
        self._begun += 1
        try:
            self._called.set()
            await self._ready.wait()
            yield
        finally:
            self._open -= 1
            if lingers:
                self._until = asyncio.get_running_loop().time() + LINGER

    async def over(self) -> None:
        """Return once the manager does not rest, for who listens to it all the time and is no reason to wake it."""
        await self._listens.wait()

    async def run(self) -> None:
        """Let the manager rest whenever it may, for ever."""
        clock, looks = asyncio.get_running_loop().time, Backoff(SOON, LINGER)
        while True:
            await asyncio.sleep(max(looks.grow(), self._until - clock()))
            if await self._begin():
                await within(LONGEST, self._called)
                await self._end()
                looks.reset()

    async def _begin(self) -> bool:
        """Whether it rests now."""
        async with self._membership.changing:
            begun = self._begun
            if not self._membership.alone or self._open or self._until > asyncio.get_running_loop().time():
                return False
            left = await self._last_answers()
            if left is None or self._begun != begun:
                return False
            self.left = left
            for event in (self._called, self._listens, self._ready):
                event.clear()
            await self._membership.pause_manager()
        log.info("the manager rests until it is needed")
        return True

    async def _last_answers(self) -> Left | None:
        """None where it is not idle."""
        with suppress(ShoalError):
            if (duty := await self._duty()).idle:
                info, networks = [msgspec.json.decode(await self._get(path)) for path in (INFO, "/networks")]
                return Left(info, networks, duty.networks)
        return None

    async def _end(self) -> None:
        """Requests go on once the session is back, so that they find the node as it was. Or they find out what is wrong."""
        self._membership.run_manager()
        with suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE):
                while not await self._has_session():  # noqa: ASYNC110 (a process that starts cannot tell by an event)
                    await asyncio.sleep(_LOOK)
        self.left = None
        self._listens.set()
        self._ready.set()

    async def _has_session(self) -> bool:
        with suppress(ShoalError):
            duty = await self._duty()
            self._listens.set()
            return duty.session
        return False

    async def _duty(self) -> Duty:
        return msgspec.json.decode(await self._get(PATH), type=Duty)

    async def _get(self, path: str) -> bytes:
        return await self._client.ask("GET", self._own, path)
