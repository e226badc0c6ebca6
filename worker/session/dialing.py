"""Finding a manager: this node's own first, then the others in random order, until one of them takes the session in.

Managers are tried one after the other, but none is waited for long: while one hangs the next is tried beside it, and the
first that welcomes the node has it. A try goes on while others begin: a manager that all nodes come to at once is slow, and
would be slower if each of them gave up and came again.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterable, Sequence

import aiohttp
import msgspec
import structlog

from common.backoff import Backoff
from common.errors import ShoalError
from worker.session.link import ManagerConnection

STAGGER_DELAY = 0.25  # seconds that a manager is waited for before the next one is tried beside it
HANDSHAKE_TIMEOUT = 30.0  # seconds: for one manager's Welcome
RETRY_BACKOFF = (0.05, 2.0)  # seconds: between rounds, at first and at most
SESSION_ERRORS = (ShoalError, OSError, aiohttp.ClientError, msgspec.MsgspecError)

ConnectFunction = Callable[[str, float], Awaitable[ManagerConnection]]  # address, seconds
DialAttempts = dict[str, asyncio.Task[ManagerConnection | None]]  # by address

log = structlog.get_logger()


class ManagerDialer:
    """`open` makes one session; `managers` says where, best first."""

    def __init__(self, managers: Callable[[], Sequence[str]], open: ConnectFunction) -> None:
        self._managers = managers
        self._connect = open
        self._previous_manager = ""  # the manager of the last session
        self._backoff = Backoff(*RETRY_BACKOFF, 1.5)
        self._logged_error = ""

    def mark_success(self) -> None:
        """The present session is a good one: the next search begins fresh."""
        self._backoff.reset()
        self._logged_error = ""

    async def dial(self) -> ManagerConnection:
        """A session with any manager, however long that takes."""
        await asyncio.sleep(self._backoff.delay * random.random())  # all of a lost manager's workers come at once
        tries: DialAttempts = {}
        try:
            while (link := await self._dial_round(tries)) is None:
                self._backoff.next_delay()
            self._backoff.next_delay()  # unless this session works
            self._previous_manager = link.address
            return link
        finally:
            await _cancel_attempts(tries.values())

    async def _dial_round(self, tries: DialAttempts) -> ManagerConnection | None:
        """Try each manager that is not being tried, then pause: the first session that one of them grants."""
        for address in order_managers(self._managers(), self._previous_manager):
            if address not in tries:
                tries[address] = asyncio.create_task(self._try_connect(address), name="dial a manager")
                if (link := await _first_connection(tries, STAGGER_DELAY, tries[address])) is not None:
                    return link
        pause = self._backoff.delay * random.uniform(0.5, 1.0)
        if tries:
            return await _first_connection(tries, pause)
        await asyncio.sleep(pause)
        return None

    async def _try_connect(self, address: str) -> ManagerConnection | None:
        try:
            return await self._connect(address, HANDSHAKE_TIMEOUT)
        except SESSION_ERRORS as error:
            self._log_failure(address, error)
            return None

    def _log_failure(self, address: str, error: Exception) -> None:
        """A reason is told once. That a manager is not there yet is no news: a node's own starts beside its worker."""
        reason = str(error) or type(error).__name__
        tell = log.warning if isinstance(error, ShoalError) and reason != self._logged_error else log.debug
        tell("no session", manager=address, error=reason)
        if isinstance(error, ShoalError):
            self._logged_error = reason


async def _first_connection(
    tries: DialAttempts, seconds: float, newest: asyncio.Task[ManagerConnection | None] | None = None
) -> ManagerConnection | None:
    """The session of the first try that brings one within `seconds`; None as well once the `newest` try has failed. Tries that
    ended leave the `tries`."""
    end = asyncio.get_running_loop().time() + seconds
    while tries and (newest is None or not newest.done()):
        left = end - asyncio.get_running_loop().time()
        done, _ = await asyncio.wait(tries.values(), timeout=left, return_when=asyncio.FIRST_COMPLETED)
        if not done:
            break
        for address in [address for address, task in tries.items() if task.done()]:
            if (link := tries[address].result()) is not None:
                del tries[address]
                return link
            del tries[address]
    return None


async def _cancel_attempts(tries: Iterable[asyncio.Task[ManagerConnection | None]]) -> None:
    tasks = [*tries]
    for task in tasks:
        task.cancel()
    for result in await asyncio.gather(*tasks, return_exceptions=True):
        if isinstance(result, ManagerConnection):
            await result.close()


def order_managers(managers: Sequence[str], lost: str) -> list[str]:
    """The node's own manager first, the others as chance has it; the one whose session ended just now last of all."""
    others = [address for address in managers if not address.startswith("unix://")]
    random.shuffle(others)
    own = [address for address in managers if address.startswith("unix://")]
    return sorted([*own, *others], key=lambda address: address == lost)
