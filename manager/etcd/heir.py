"""The next in line looks after the leader: where that one's manager or machine is gone, nobody waits for its lease to end.

One who cannot be reached may live all the same, and its writes count nothing once it was deposed (election.py). So the heir
spares whom it never reached, and does not judge by silence where it reaches nobody else either: then it is alone itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

import msgspec
import structlog

log = structlog.get_logger()
LEADER_PROBE_INTERVAL = 0.3  # seconds between two looks
CONNECT_TIMEOUT = 0.5  # seconds that a machine may take to take a connection; a busy or frozen manager's takes it too
UNREACHABLE_TIMEOUT = 1.0  # seconds


class Incumbent(msgspec.Struct, frozen=True):
    """A leader, of whom this manager is the heir. `since`: its fence; `others`: where further managers listen, as `address`."""

    address: str
    key: bytes
    since: int
    others: Sequence[str] = ()


class StandbyElection(Protocol):
    def incumbent(self) -> Incumbent | None:
        """None where this manager is not the next in line."""

    async def depose(self, leader: Incumbent) -> None:
        """End this leadership. Raises Unavailable."""


class Standby:
    """`reach` tells whether host:port takes a connection: None where nothing answers, False where it is refused."""

    def __init__(
        self, line: StandbyElection, clock: Callable[[], float], reach: Callable[[str], Awaitable[bool | None]]
    ) -> None:
        self._election = line
        self._clock = clock
        self._probe = reach
        self._reached_token = 0  # since when the leader leads that was reached
        self._last_contact = 0.0

    async def check_leader(self) -> None:
        """Once. Raises Unavailable."""
        leader = self._election.incumbent()
        if leader is None or not leader.address:
            return
        answer = await self._probe(leader.address)
        if answer:
            self._reached_token, self._last_contact = leader.since, self._clock()
        elif self._reached_token == leader.since and (answer is False or await self._is_down(leader)):
            log.warning("the leading manager is gone, this one takes over", address=leader.address)
            await self._election.depose(leader)

    async def _is_down(self, leader: Incumbent) -> bool:
        if self._clock() - self._last_contact < UNREACHABLE_TIMEOUT:
            return False
        return any(await asyncio.gather(*map(self._probe, leader.others)))


async def probe_address(address: str) -> bool | None:
    host, _, port = address.rpartition(":")
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT):
            _, writer = await asyncio.open_connection(host.strip("[]"), int(port))
    except ConnectionRefusedError:
        return False
    except (OSError, TimeoutError):
        return None
    writer.transport.abort()
    return True
