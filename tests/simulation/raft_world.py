"""Simulates a Raft group in virtual time with an unreliable network, failing machines and clients.

Each seed gives one reproducible run.
"""

import heapq
from collections.abc import Callable
from random import Random
from typing import Any

import msgspec

from manager.store.raft.core import Message, RaftEntryKind, RaftMemberConfig
from manager.store.raft.core.types import decode_config
from manager.store.raft.membership import without_member
from tests.simulation.raft_checks import ClientHistory, SafetyChecks
from tests.simulation.raft_member import SETTINGS, TICK_INTERVALS, Member, encode

MEMBER_IDS = ("a", "b", "c", "d", "e")


class Operation(msgspec.Struct):
    number: int
    start_position: int  # log position at the start of the operation


class RaftWorld:
    """Runs the members, the network and the clients. Time is in abstract units, and a member ticks about every ten of them."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.now = 0
        self.checks = SafetyChecks()
        self.history = ClientHistory()
        self.snapshot_every = self.rng.choice((5, 20, 1000))
        self.loss_rate = self.rng.choice((0.0, 0.02, 0.2))
        self.duplication_rate = self.rng.choice((0.0, 0.1))
        self.longest_delay = self.rng.choice((5, 20, 80))
        self.cut: set[tuple[str, str]] = set()  # (from, to) links that drop all messages
        self._queue: list[tuple[int, int, Member | None, int, Callable[[], None]]] = []
        self._number = 0
        self._operations = 0
        self._first_applied_at: dict[int, int] = {}  # write → the first index it was applied at
        self._writes: dict[int, tuple[Member, Operation]] = {}
        voters = MEMBER_IDS[: self.rng.choice((1, 3, 3, 5))]
        self._first_config = RaftMemberConfig(frozenset(voters), incarnations=dict.fromkeys(voters, "first"))
        self.members = {id: self._member(id, self._first_config) for id in voters}
        self.wiped_member: Member | None = None  # member that lost its disk, until it votes again

    def _member(self, id: str, config: RaftMemberConfig) -> Member:
        return Member(self, id, config, Random(self.rng.random()))

    # -- time

    def after(self, delay: int, member: Member | None, action: Callable[[], None]) -> None:
        """Schedule `action` after `delay`. It is skipped if `member` crashes first."""
        self._number += 1
        generation = member.generation if member else 0
        heapq.heappush(self._queue, (self.now + delay, self._number, member, generation, action))

    def run(self, duration: int) -> None:
        end = self.now + duration
        while self._queue and self._queue[0][0] <= end:
            self.now, _, member, generation, action = heapq.heappop(self._queue)
            if member is None or (member.up and member.generation == generation):
                action()
                self.validate()
        self.now = end

    def validate(self) -> None:
        self.checks.validate(self.members.values())

    # -- network

    def transmit(self, message: Message) -> None:
        if (message.sender, message.to) in self.cut or self.rng.random() < self.loss_rate:
            return
        sender = self.members[message.sender]
        incarnations = sender.incarnation, sender.incarnations.get(message.to, "")
        for _ in range(2 if self.rng.random() < self.duplication_rate else 1):
            self.after(1 + self.rng.randrange(self.longest_delay), None, lambda: self._arrive(message, *incarnations))

    def _arrive(self, message: Message, sender: str, target_incarnation: str) -> None:
        """Deliver a message unless it is addressed to another incarnation, as the real transport does."""
        member = self.members.get(message.to)
        if member is not None and member.up and member.incarnation == target_incarnation:
            member.incarnations[message.sender] = sender
            member.receive(message)

    # -- clients

    def write(self) -> None:
        """Propose a client write through a random member."""
        member = self.rng.choice([*self.members.values()])
        if member.core is not None:
            self._operations += 1
            operation = Operation(self._operations, self.history.start_position())
            if member.core.propose([encode([self.rng.choice("xyz"), operation.number])]) >= 0:
                self._writes[operation.number] = (member, operation)
            member.pump()

    def read(self) -> None:
        member = self.rng.choice([*self.members.values()])
        if member.core is not None:
            self._operations += 1
            if member.core.request_read_index(self._operations):
                member.reads[self._operations] = Operation(self._operations, self.history.start_position())
            member.pump()

    def applied(self, member: Member, number: int) -> None:
        """Acknowledge a write to its client once the member that proposed it has applied it."""
        proposer, operation = self._writes.get(number, (None, None))
        if operation is not None and proposer is member:
            del self._writes[number]
            self.history.record_write(number, operation.start_position, member.machine.applied_at[number])

    def complete_read(self, member: Member, operation: Operation) -> None:
        expected: dict[str, int] = {}
        for index in range(1, member.applied + 1):
            self._replay(index, expected)
        assert member.machine.values == expected, "a member's state does not match the log"
        self.history.record_read(operation.start_position, member.applied)

    def _replay(self, index: int, values: dict[str, int]) -> None:
        entry = self.checks.applied[index]
        if entry.data and not entry.kind:
            key, number = msgspec.msgpack.decode(entry.data)
            if self._first_applied_at.setdefault(number, index) == index:
                values[key] = number

    # -- faults

    def crash(self) -> None:
        up = [member for member in self.members.values() if member.up]
        leaders = [member for member in up if member.is_leader]
        if up:
            member = self.rng.choice(leaders if leaders and self.rng.random() < 0.3 else up)
            member.crash()
            self._report_disconnect(member.id)
            self.after(self.rng.randrange(1, 600), None, lambda: self._restart(member))

    def _report_disconnect(self, id: str) -> None:
        """Report a broken connection to member `id` to a random subset of the members."""
        for other in self.members.values():
            if other.core is not None and self.rng.random() < 0.5:
                other.core.report_disconnect(id)
                other.pump()

    def break_connections(self) -> None:
        """Report broken connections to a member without crashing it."""
        self._report_disconnect(self.rng.choice([*self.members]))

    def _restart(self, member: Member) -> None:
        if not member.up:
            member.start()

    def partition(self) -> None:
        """Isolate the leader, split the group in two, or cut random one-way links."""
        ids = list(self.members)
        kind = self.rng.randrange(3)
        if kind < 2:
            side = {m.id for m in self.members.values() if (m.is_leader if kind else self.rng.random() < 0.5)}
            self.cut = {(x, y) for x in ids for y in ids if (x in side) != (y in side)}
        else:
            self.cut = {(x, y) for x in ids for y in ids if x != y and self.rng.random() < 0.3}

    def heal(self) -> None:
        self.cut = set()

    def change_membership(self) -> None:
        """Make each leader add, promote or remove a member. After a disk loss, only the affected member is changed."""
        for member in [m for m in self.members.values() if m.is_leader]:
            assert member.core is not None
            config, id = member.core.state.config, self.rng.choice(MEMBER_IDS)
            new_config = (
                self._next_replacement_config(config) if self.wiped_member else self._random_config_change(config, id)
            )
            if not member.core.change_config(new_config):
                continue
            if id not in self.members and not self.wiped_member:
                self.members[id] = self._member(id, RaftMemberConfig())
            member.pump()

    def _random_config_change(self, config: RaftMemberConfig, id: str) -> RaftMemberConfig:
        incarnations = config.incarnations | {id: self.members[id].incarnation if id in self.members else "first"}
        if id in config.voters and len(config.voters) > 1:
            return without_member(config, id)
        if id in config.learners or self.rng.random() < 0.3:
            return RaftMemberConfig(config.voters | {id}, config.learners - {id}, incarnations=incarnations)
        return RaftMemberConfig(config.voters, config.learners | {id} - config.voters, incarnations=incarnations)

    def _next_replacement_config(self, config: RaftMemberConfig) -> RaftMemberConfig:
        """Return the next configuration for replacing the member that lost its disk: removed, then learner, then voter."""
        assert self.wiped_member is not None
        id, incarnation = self.wiped_member.id, self.wiped_member.incarnation
        if id in config.members and config.incarnations[id] != incarnation:
            return without_member(config, id)
        incarnations = config.incarnations | {id: incarnation}
        if id in config.members:
            return RaftMemberConfig(config.voters | {id}, config.learners - {id}, incarnations=incarnations)
        return RaftMemberConfig(config.voters, config.learners | {id}, incarnations=incarnations)

    def lose_disk(self) -> None:
        """Erase one voter's disk, but only one at a time and only if all other voters have persisted the committed configuration.

        Raft cannot be expected to survive more than that.
        """
        committed = self._committed_config()
        if self.wiped_member is not None or committed is None or len(committed.voters) < 3:
            return
        member = self.members[self.rng.choice(sorted(committed.voters))]
        others = [self.members[id] for id in committed.voters if id != member.id]
        if all(other.persisted_config().voters == committed.voters for other in others):
            self.wiped_member = member
            member.lose_disk()
            self.after(self.rng.randrange(1, 600), None, lambda: self._restart(member))

    def copy_disk(self) -> None:
        self.rng.choice([*self.members.values()]).copy_disk()

    def restore_disk(self) -> None:
        """Restore one voter's disk from its copy, if the other voters have stored all that it forgets.

        Raft cannot survive the loss of a vote or an acknowledgment that a majority still depends on.
        """
        committed = self._committed_config()
        if self.wiped_member is not None or committed is None or len(committed.voters) < 2:
            return
        member = self.members[self.rng.choice(sorted(committed.voters))]
        if member.disk_copy is None or member.disk_copy[1].voters != committed.voters:
            return
        campaigning = {id for id, other in self.members.items() if id in other.persisted_config().voters}
        others = [self.members[id] for id in committed.voters | campaigning if id != member.id]
        promised = max(member.disk.log_end, (member.disk.hard_state.term, 0))
        if all(other.disk.log_end >= promised and other.persisted_config() == committed for other in others):
            member.restore_disk()
            self.after(self.rng.randrange(1, 600), None, lambda: self._restart(member))

    def _committed_config(self) -> RaftMemberConfig | None:
        """Return the latest committed configuration, or None while any member has an uncommitted change."""
        end = max(self.checks.committed, default=0)
        logs = [m.disk.entries for m in self.members.values()]
        logs += [
            m.core.state.log.slice(m.core.state.log.offset + 1, m.core.state.log.last_index + 1)
            for m in self.members.values()
            if m.core
        ]
        if any(entry.kind is RaftEntryKind.CONFIG and entry.index > end for log in logs for entry in log):
            return None
        configs = [e for e in self.checks.committed.values() if e.kind is RaftEntryKind.CONFIG]
        return decode_config(max(configs, key=lambda e: e.index).data) if configs else self._first_config

    def check_wiped_member_recovered(self) -> None:
        """Treat the member that lost its disk as recovered once its new incarnation is a voter."""
        if self.wiped_member is not None and (committed := self._committed_config()) is not None:
            id = self.wiped_member.id
            if id in committed.voters and committed.incarnations[id] == self.wiped_member.incarnation:
                self.wiped_member = None

    def transfer(self) -> None:
        for member in self.members.values():
            if member.core is not None and member.is_leader:
                member.core.transfer_leadership(self.rng.choice(MEMBER_IDS))
                member.pump()

    def slow_disk(self) -> None:
        self.rng.choice([*self.members.values()]).disk_delay = self.rng.choice((1, 5, 60, 400))

    def skew(self) -> None:
        """Change the rate of a random member's clock, possibly to almost zero, and sometimes make it jump ahead."""
        member = self.rng.choice([*self.members.values()])
        member.tick_every = self.rng.choice((*TICK_INTERVALS, 3, 200))
        if member.core is not None and self.rng.random() < 0.3:
            for _ in range(self.rng.randrange(3 * SETTINGS.election)):
                member.core.tick()
            member.pump()

    # -- runs

    def run_random_steps(self, steps: int) -> None:
        """Run `steps` random client operations and faults."""
        actions: list[Callable[[], Any]] = [self.write] * 40 + [self.read] * 20
        actions += (
            [self.crash] * 2
            + [self.partition] * 2
            + [self.heal] * 3
            + [self.slow_disk, self.transfer, self.break_connections]
        )
        actions += [self.change_membership] * (2 if self.rng.random() < 0.7 else 5) + [self.skew] * 2
        actions += [self.lose_disk] * self.rng.choice((0, 1))
        actions += [self.copy_disk, self.restore_disk] * self.rng.choice((0, 4))
        for _ in range(steps):
            self.rng.choice(actions)()
            self.check_wiped_member_recovered()
            self.validate()
            self.run(self.rng.randrange(20))

    def recover(self) -> None:
        """Remove all faults, then assert that the group elects a leader, commits a write and catches every member up."""
        self.heal()
        self.loss_rate = 0.0
        self.longest_delay = 5
        for member in self.members.values():
            member.disk_delay = 1
            member.tick_every = self.rng.choice(TICK_INTERVALS)
            self._restart(member)
        for _ in range(40):
            self.run(40 * SETTINGS.election)
            self.write()
            self.check_wiped_member_recovered()
            if self.wiped_member is not None:
                self.change_membership()
            elif self._converged():
                return
        raise AssertionError("the group did not recover")

    def _converged(self) -> bool:
        leader = next((m for m in self.members.values() if m.is_leader and m.core), None)
        if leader is None or leader.core is None or leader.core.state.log.commit < leader.core.state.first_index:
            return False
        self.run(40 * SETTINGS.election)
        if not leader.is_leader:
            return False
        members = [self.members[id] for id in leader.core.state.config.members]
        return all(m.applied == leader.core.state.log.last_index for m in members)

    def lost_writes(self) -> set[int]:
        """Return the acknowledged writes that are missing from any current member's state."""
        leader = next(m for m in self.members.values() if m.is_leader and m.core)
        assert leader.core is not None
        members = [self.members[id] for id in leader.core.state.config.members]
        return {
            n for n, i in self.history.acknowledged.items() if any(m.machine.applied_at.get(n) != i for m in members)
        }
