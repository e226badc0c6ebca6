"""Reduces Raft to its timing: a leader needs a majority, and an election takes a second or two. Raft itself has its own simulation."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextvars import Context
from random import Random

from common.aio.change_signal import ChangeSignal
from common.errors import Unavailable
from manager.store.log import not_leader_error
from manager.store.store import StoreStateMachine
from tests.simulation.disturbances.network import Network
from tests.simulation.disturbances.processes import Process

ELECTION_TIME = (1.0, 2.0)  # seconds
REQUEST_TIMEOUT = 10.0  # seconds
COMMIT_LATENCY = 0.002  # seconds


class Consensus:
    """Holds the committed entries, and applies them to `committed`. Call `refresh` after each change to a link, process or disk."""

    def __init__(self, network: Network, random: Random) -> None:
        self.committed = StoreStateMachine()
        self.entries: list[bytes] = []
        self.members: dict[str, MemberLog] = {}
        self.leader: MemberLog | None = None
        self.term = 0
        self.changed = ChangeSignal()
        self._served: list[MemberLog] = []
        self._network = network
        self._random = random
        self._election: asyncio.TimerHandle | None = None

    def is_serving(self, member: MemberLog) -> bool:
        """Return whether the member can commit and read."""
        return member in self._served

    def knows_leader(self, member: MemberLog) -> bool:
        return self.leader is not None and self._network.is_linked(member.host, self.leader.host)

    def refresh(self) -> None:
        if self.leader is not None and not self.leader.process.is_alive:
            self.leader = None
        self._served = self._find_quorum(self.leader) if self.leader else []
        self._replicate()

        if self._served and self._election is not None:
            self._election.cancel()
            self._election = None
        if not self._served and self._election is None:
            delay = self._random.uniform(*ELECTION_TIME)
            self._election = asyncio.get_running_loop().call_later(delay, self._elect, context=Context())
        self.changed.notify()

    def _find_quorum(self, leader: MemberLog) -> list[MemberLog]:
        working = (member for member in self.members.values() if member.is_working)
        reached = [member for member in working if self._network.is_linked(leader.host, member.host)]
        return reached if leader in reached and 2 * len(reached) > len(self.members) else []

    def _elect(self) -> None:
        self._election = None
        if self.leader is not None and len(self.members) == 1:
            return  # an only manager never steps down

        candidates = [member for member in self.members.values() if self._find_quorum(member)]
        self.leader = self._random.choice(candidates) if candidates else None
        self.term += 1
        if self.leader is None:
            self.changed.notify()
        else:
            self.refresh()

    def append(self, data: bytes) -> int:
        """Commit an entry, and return its index. Raises the error with which the state machine rejects it."""
        self.entries.append(data)
        error = self.committed.apply(len(self.entries), data)
        self._replicate()
        if error is not None:
            raise error
        return len(self.entries)

    def _replicate(self) -> None:
        for member in self._served:
            while member.applied < len(self.entries):
                member.applied += 1
                member.machine.apply(member.applied, self.entries[member.applied - 1])


class MemberLog:
    """Implements `ConsensusLog` for one manager process. It takes over the state of the host's previous one."""

    def __init__(self, consensus: Consensus, process: Process) -> None:
        self.process = process
        self.host = process.host
        self.machine = StoreStateMachine()
        self.applied = 0
        self._consensus = consensus
        if previous := consensus.members.get(self.host):
            self.machine.tables = previous.machine.tables
            self.applied = previous.applied
        consensus.members[self.host] = self

    @property
    def is_working(self) -> bool:
        return self.process.is_alive and not self.process.is_stalled and self.process.disk_responds.is_set()

    async def propose(self, data: bytes, *, leading: bool = False) -> int:
        term = self.term()
        await asyncio.sleep(COMMIT_LATENCY)
        await self.barrier()
        if leading and (not term or term != self.term()):
            raise not_leader_error()
        return self._consensus.append(data)

    async def barrier(self) -> None:
        if self._consensus.is_serving(self):
            return
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT):
                await self._wait_until(lambda: self._consensus.is_serving(self))
        except TimeoutError:
            raise Unavailable("the cluster has no quorum") from None

    async def check_available(self, timeout: float) -> None:
        await self.barrier()

    def is_leader(self) -> bool:
        return self._consensus.leader is self

    def term(self) -> int:
        return self._consensus.term if self._consensus.leader is self else 0

    async def confirm_leadership(self) -> int:
        await self.barrier()
        if not self.is_leader():
            raise not_leader_error()
        return self.term()

    async def wait_for_leadership(self, wanted: bool) -> None:
        await asyncio.sleep(0)
        await self._wait_until(lambda: self.is_leader() is wanted)

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        await self._consensus.changed.wait_until(condition)
