"""Connects to a manager: normally the local one first, then the others in random order, until one accepts the session.

Attempts are staggered and overlap, and the first to succeed wins. A slow attempt is not abandoned: when all nodes reconnect
simultaneously, the manager responds slowly, and retries would only add load.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterable, Sequence

import aiohttp
import msgspec
import structlog

from common.aio.backoff import Backoff
from common.errors import ShoalError
from worker.agent.connection import ManagerConnection

STAGGER_DELAY = 0.25  # seconds before the next manager is tried in parallel
HANDSHAKE_TIMEOUT = 30.0  # seconds
RETRY_BACKOFF = (0.05, 2.0)  # initial and maximum seconds between rounds
SESSION_ERRORS = (ShoalError, OSError, aiohttp.ClientError, msgspec.MsgspecError)

ConnectFunction = Callable[[str, float], Awaitable[ManagerConnection]]  # address, timeout in seconds
DialAttempts = dict[str, asyncio.Task[ManagerConnection | None]]  # by address

log = structlog.get_logger()


class ManagerDialer:
    """Establishes sessions. `managers` returns the addresses in order of preference, and `connect` connects to one."""

    def __init__(self, managers: Callable[[], Sequence[str]], connect: ConnectFunction) -> None:
        self._managers = managers
        self._connect = connect
        self._previous_manager = ""  # manager of the previous session
        self._backoff = Backoff(*RETRY_BACKOFF, 1.5)
        self._logged_error = ""

    def reset_backoff(self) -> None:
        """Reset the backoff, because the current session has proved to work."""
        self._backoff.reset()
        self._logged_error = ""

    async def dial(self) -> ManagerConnection:
        """Return a connection to any manager, retrying indefinitely."""
        # jitter: a failed manager's workers all reconnect together
        await asyncio.sleep(self._backoff.delay * random.random())
        attempts: DialAttempts = {}
        conn = None
        try:
            while conn is None:
                conn = await self._dial_round(attempts)
                self._backoff.next_delay()  # after a success, reset_backoff undoes this
            await _cancel_attempts(attempts.values())
        except BaseException:
            await _cancel_attempts(attempts.values())
            if conn is not None:
                await conn.close()
            raise
        self._previous_manager = conn.address
        return conn

    async def _dial_round(self, attempts: DialAttempts) -> ManagerConnection | None:
        """Dial each manager with no attempt in progress, then back off. Return the first connection made meanwhile, if any."""
        for address in order_managers(self._managers(), self._previous_manager):
            if address not in attempts:
                attempts[address] = asyncio.create_task(self._try_connect(address), name="dial a manager")
                if (conn := await _first_connection(attempts, STAGGER_DELAY, attempts[address])) is not None:
                    return conn
        delay = self._backoff.delay * random.uniform(0.5, 1.0)
        if attempts:
            return await _first_connection(attempts, delay)
        await asyncio.sleep(delay)
        return None

    async def _try_connect(self, address: str) -> ManagerConnection | None:
        try:
            return await self._connect(address, HANDSHAKE_TIMEOUT)
        except SESSION_ERRORS as error:
            self._log_failure(address, error)
            return None

    def _log_failure(self, address: str, error: Exception) -> None:
        """Warn once per distinct error. Connection failures are expected: the local manager starts in parallel with the worker."""
        reason = str(error) or type(error).__name__
        emit = log.warning if isinstance(error, ShoalError) and reason != self._logged_error else log.debug
        emit("failed to connect to manager", manager=address, error=reason)
        if isinstance(error, ShoalError):
            self._logged_error = reason


async def _first_connection(
    attempts: DialAttempts, seconds: float, newest: asyncio.Task[ManagerConnection | None] | None = None
) -> ManagerConnection | None:
    """Return the first connection made within `seconds`, or None on timeout or once `newest` fails.

    Remove finished attempts from `attempts`.
    """
    deadline = asyncio.get_running_loop().time() + seconds
    while attempts and (newest is None or not newest.done()):
        remaining = deadline - asyncio.get_running_loop().time()
        done, _ = await asyncio.wait(attempts.values(), timeout=remaining, return_when=asyncio.FIRST_COMPLETED)
        if not done:
            break
        for address in [address for address, task in attempts.items() if task.done()]:
            if (conn := attempts[address].result()) is not None:
                del attempts[address]
                return conn
            del attempts[address]
    return None


async def _cancel_attempts(attempts: Iterable[asyncio.Task[ManagerConnection | None]]) -> None:
    tasks = [*attempts]
    for task in tasks:
        task.cancel()
    for result in await asyncio.gather(*tasks, return_exceptions=True):
        if isinstance(result, ManagerConnection):
            await result.close()


def order_managers(managers: Sequence[str], previous: str) -> list[str]:
    """Put the local manager first and shuffle the others, but move `previous`, whose session just ended, to the end.

    After a session with a remote manager, the other remote ones come first. If this host has lost its link to the leader, the local
    manager accepts sessions for a few more seconds, which would use up the rest of the grace period.
    """
    others = [address for address in managers if not address.startswith("unix://")]
    random.shuffle(others)
    local = [address for address in managers if address.startswith("unix://")]
    preferred = [*others, *local] if previous in others else [*local, *others]
    return sorted(preferred, key=lambda address: address == previous)
