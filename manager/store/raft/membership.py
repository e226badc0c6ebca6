"""Adds, promotes and removes Raft members on the leader, one configuration change at a time.

The core validates each single change. This module turns a request such as "make this manager a voter" into the necessary sequence
of changes. Requests are idempotent and do not block proposals.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

import msgspec

from common.aio.change_signal import ChangeSignal
from common.errors import Conflict, Unavailable
from manager.store.raft.contacts import MemberContactTracker
from manager.store.raft.core import RaftCore, RaftMemberConfig, RaftRole

replace = msgspec.structs.replace
# returns the next config, the unchanged config to keep waiting, or None when done
ConfigStep = Callable[[RaftMemberConfig], RaftMemberConfig | None]


class ConsensusMember(msgspec.Struct, frozen=True):
    """Describes one manager in the group. `reachable` means that it responds and keeps up with the log.

    Only the leader receives messages from all members; a follower receives them only from the leader.
    """

    id: str
    address: str
    voter: bool
    leader: bool
    reachable: bool


class ConsensusGroup(Protocol):
    """The consensus group as its leader sees it. `votes` is true if decisions need a majority of the managers."""

    votes: bool

    def members(self) -> Sequence[ConsensusMember]: ...

    async def remove(self, id: str) -> None:
        """Remove a member. Raises Conflict if quorum would be lost. A leader that removes itself transfers leadership first."""


class RaftMembership:
    """Carries out membership requests, which fail after `stall_timeout` ticks without progress.
    `iteration_done` fires after each iteration of the driver, `wake` triggers an iteration, and `barrier` is the log's read
    barrier.
    """

    def __init__(
        self,
        core: RaftCore,
        contacts: MemberContactTracker,
        iteration_done: ChangeSignal,
        stall_timeout: int,
        wake: Callable[[], None],
        is_receiving_snapshot: Callable[[str], bool],
        barrier: Callable[[], Awaitable[None]],
    ) -> None:
        self._core = core
        self._contacts = contacts
        self._iteration_done = iteration_done
        self._stall_timeout = stall_timeout
        self._wake = wake
        self._is_receiving_snapshot = is_receiving_snapshot
        self._barrier = barrier

    def members(self) -> list[ConsensusMember]:
        state = self._core.state
        config = state.config
        return [
            ConsensusMember(
                id,
                config.addresses.get(id, ""),
                voter=id in config.voters,
                leader=id == state.leader,
                reachable=self._contacts.is_reachable(id),
            )
            for id in config.members
        ]

    async def wait_until_joined(self, address: str) -> None:
        """See `RaftLog.wait_until_joined`."""
        state = self._core.state
        while state.id not in state.config.voters or address not in ("", state.config.addresses.get(state.id)):
            await self._iteration_done.wait()

    async def add(self, id: str, address: str, incarnation: str) -> None:
        """See RaftLog.add."""
        catch_up = LearnerCatchUp(self._core, id, self._contacts)

        def step(config: RaftMemberConfig) -> RaftMemberConfig | None:
            if id in config.members and incarnation and config.incarnations.get(id, "") != incarnation:
                return self._remove_if_safe(config, id)
            return _next_promotion_step(config, id, address, incarnation, catch_up)

        await self._converge(
            step,
            id,
            f"manager {id} at {address} is not receiving the Raft log: check its network connection to the leader",
        )

    async def remove(self, id: str) -> None:
        """See RaftLog.remove."""
        term = self._require_leader()
        if id == self._core.state.id:
            while not self._can_remove(self._core.state.config, id):
                await self._iteration_done.wait()
            await self.transfer_leadership()
            raise Unavailable("this manager has transferred leadership: the new leader can now remove it", ("node", id))

        def step(config: RaftMemberConfig) -> RaftMemberConfig | None:
            return self._remove_if_safe(config, id) if id in config.members else None

        await self._converge(step, id, f"cannot remove manager {id}: timed out waiting for a quorum", term)

    async def transfer_leadership(self) -> None:
        """Transfer leadership to the most up-to-date reachable voter. Raises Unavailable if none takes over."""
        state = self._core.state
        term = self._require_leader()
        others = [peer for peer in state.progress if peer in state.config.voters and self._contacts.is_reachable(peer)]
        best = max(others, key=lambda peer: state.progress[peer].match, default="")
        if not self._core.transfer_leadership(best):
            raise Unavailable("no other manager is available to take over leadership")
        self._wake()
        # Wait until this term ends or the transfer is abandoned.
        while state.role is RaftRole.LEADER and state.term == term and state.transferee:
            await self._iteration_done.wait()
        if state.role is RaftRole.LEADER and state.term == term:
            raise Unavailable(f"timed out transferring leadership to manager {best}")

    def register_self(self, address: str, incarnation: str) -> None:
        """Record the leader's own address and incarnation in the configuration, if they are missing or outdated."""
        config, id = self._core.state.config, self._core.state.id
        current = config.addresses.get(id, ""), config.incarnations.get(id, "")
        desired = address or current[0], incarnation or current[1]
        if current != desired and id in config.voters:
            self._core.change_config(_with_address(config, id, *desired))

    async def _converge(self, step: ConfigStep, id: str, stall_message: str, term: int = 0) -> None:
        term = self._require_leader(term)
        progress, since = self._progress(id), self._contacts.now
        before = self._core.state.config
        while (desired := step(self._core.state.config)) is not None:
            if desired != self._core.state.config and self._core.change_config(desired):
                self._wake()
            await self._iteration_done.wait()
            self._require_leader(term)
            if self._progress(id) != progress or self._is_receiving_snapshot(id):
                progress, since = self._progress(id), self._contacts.now
            elif self._contacts.now - since > self._stall_timeout:
                raise Unavailable(stall_message, ("node", id))
        if self._core.state.config is not before:
            # Members use a configuration only once they know it is committed. Inform a quorum now, in case this leader fails.
            await self._barrier()

    def _require_leader(self, term: int = 0) -> int:
        """Return the current term. Raises Unavailable unless this member is the leader in `term` (0 for any term)."""
        state = self._core.state
        if state.role is not RaftRole.LEADER or term not in (0, state.term):
            raise Unavailable("this manager is not the leader: only the leader can add or remove managers")
        return state.term

    def _progress(self, id: str) -> tuple[RaftMemberConfig, int]:
        progress = self._core.state.progress.get(id)
        return self._core.state.config, progress.match if progress else 0

    def _remove_if_safe(self, config: RaftMemberConfig, id: str) -> RaftMemberConfig:
        return without_member(config, id) if self._can_remove(config, id) else config

    def _can_remove(self, config: RaftMemberConfig, id: str) -> bool:
        """Return True if a quorum remains without `id`, and False if a new leader cannot know yet. Otherwise raise Conflict."""
        remaining = config.voters - {id}
        if id not in config.voters:
            return True
        if not remaining:
            raise Conflict(f"cannot remove {id}, the last manager: promote another node first", ("node", id))
        alive = [voter for voter in remaining if self._contacts.is_reachable(voter)]
        if len(alive) <= len(remaining) // 2 and self._contacts.is_warmed_up():
            raise Conflict(
                f"removing manager {id} would cause a loss of quorum (only {len(alive)} of the {len(remaining)} "
                "remaining managers are reachable): recover or add managers first",
                ("node", id),
            )
        return len(alive) > len(remaining) // 2


class LearnerCatchUp:
    """Decides when a learner can be promoted (thesis section 4.2.1).

    A round ends when the learner has every entry that the leader had when the round began. The learner is ready once a round takes
    less than an election timeout.
    """

    def __init__(self, core: RaftCore, id: str, contacts: MemberContactTracker) -> None:
        self._state = core.state
        self._id = id
        self._contacts = contacts
        self._start_round()

    def _start_round(self) -> None:
        self._target = self._state.log.last_index
        self._round_start = self._contacts.now

    def is_caught_up(self) -> bool:
        progress = self._state.progress.get(self._id)
        if progress is None or progress.match < self._target:
            return False
        quick = self._contacts.now - self._round_start < self._state.settings.election
        self._start_round()
        return quick


def without_member(config: RaftMemberConfig, id: str) -> RaftMemberConfig:
    addresses = {key: value for key, value in config.addresses.items() if key != id}
    incarnations = {key: value for key, value in config.incarnations.items() if key != id}
    return RaftMemberConfig(config.voters - {id}, config.learners - {id}, addresses, incarnations)


def _with_address(config: RaftMemberConfig, id: str, address: str, incarnation: str) -> RaftMemberConfig:
    incarnations = config.incarnations | {id: incarnation} if incarnation else config.incarnations
    return replace(config, addresses=config.addresses | {id: address}, incarnations=incarnations)


def _next_promotion_step(
    config: RaftMemberConfig, id: str, address: str, incarnation: str, catch_up: LearnerCatchUp
) -> RaftMemberConfig | None:
    if id not in config.members:
        return replace(_with_address(config, id, address, incarnation), learners=config.learners | {id})
    if config.addresses.get(id, "") != address:
        return _with_address(config, id, address, incarnation)
    if id in config.voters:
        return None
    if not catch_up.is_caught_up():
        return config
    return replace(config, voters=config.voters | {id}, learners=config.learners - {id})
