"""Simulates one Raft member: the real core, a disk that can lose unsynced writes, and a register state machine."""

from collections.abc import Callable
from random import Random
from typing import Any

import msgspec

from manager.store.raft.core import (
    HardState,
    InstallSnapshot,
    Message,
    PersistedRaftState,
    RaftCore,
    RaftCoreSettings,
    RaftEntry,
    RaftEntryKind,
    RaftMemberConfig,
    RaftReady,
    RaftRole,
    RaftSnapshot,
)
from manager.store.raft.core.messages import VoteReply

TICK_INTERVALS = (6, 9, 10, 11, 30)  # time units between ticks
SETTINGS = RaftCoreSettings(election=10, heartbeat=2, batch=200, window=4, snapshot_patience=20)

encode: Callable[[Any], bytes] = msgspec.msgpack.encode
decode: Callable[[bytes], Any] = msgspec.msgpack.decode


class Disk:
    """Holds the state that survives a crash. A write in flight during a crash is applied completely or not at all."""

    def __init__(self, config: RaftMemberConfig) -> None:
        self.hard_state = HardState()
        self.snapshot = RaftSnapshot(config=config)
        self.entries: list[RaftEntry] = []

    def load(self) -> PersistedRaftState:
        entries = [entry for entry in self.entries if entry.index > self.snapshot.index]
        return PersistedRaftState(self.hard_state, self.snapshot, entries)

    def copy(self) -> "Disk":
        disk = Disk(self.snapshot.config)
        disk.hard_state = self.hard_state
        disk.snapshot = self.snapshot
        disk.entries = [*self.entries]
        return disk

    @property
    def log_end(self) -> tuple[int, int]:
        """Return the term and index of the last entry."""
        last = self.entries[-1] if self.entries else self.snapshot
        return last.term, last.index

    def write(self, ready: RaftReady) -> None:
        assert ready.hard_state.term >= self.hard_state.term, "the term on disk decreased"
        self.hard_state = ready.hard_state
        if ready.snapshot is not None:
            self.snapshot = ready.snapshot
            self.entries = []
        if ready.cut >= 0:
            self.entries = [entry for entry in self.entries if entry.index <= ready.cut]
        if ready.entries:
            first = ready.entries[0].index
            self.entries = [entry for entry in self.entries if entry.index < first] + ready.entries

    def save_snapshot(self, snapshot: RaftSnapshot) -> None:
        self.snapshot = snapshot
        self.entries = [entry for entry in self.entries if entry.index > snapshot.index]


class Registers:
    """Implements the state machine: one value per key, with duplicate operations applied only once."""

    def __init__(self) -> None:
        self.values: dict[str, int] = {}
        self.applied_at: dict[int, int] = {}  # operation → index

    def apply(self, entry: RaftEntry) -> None:
        key, operation = decode(entry.data)
        if operation not in self.applied_at:
            self.applied_at[operation] = entry.index
            self.values[key] = operation

    def snapshot(self) -> bytes:
        return encode([self.values, self.applied_at])

    def restore(self, data: bytes) -> None:
        self.values, self.applied_at = {}, {}
        if data:
            self.values, self.applied_at = msgspec.msgpack.decode(data, type=tuple[dict[str, int], dict[int, int]])


class Member:
    """Drives one Raft core.

    `world` (tests/simulation/raft_world.py) provides the network and time, and `pump` mirrors manager/store/raft/node.py.
    """

    def __init__(self, world: Any, id: str, config: RaftMemberConfig, rng: Random) -> None:
        self.id = id
        self.world = world
        self.rng = rng
        self.disk = Disk(config)
        self.disk_copy: tuple[Disk, RaftMemberConfig] | None = None  # a provider's snapshot, and its configuration
        self.incarnation = "first"
        self.tick_every = rng.choice(TICK_INTERVALS)  # members' clocks run at different rates
        self.disk_delay = rng.choice((1, 1, 3, 30))
        self.generation = 0  # incremented on each crash to cancel scheduled actions
        self.core: RaftCore | None = None
        self.start()

    @property
    def up(self) -> bool:
        return self.core is not None

    @property
    def is_leader(self) -> bool:
        return self.core is not None and self.core.state.role is RaftRole.LEADER

    # -- lifecycle

    def start(self) -> None:
        durable = self.disk.load()
        self.machine = Registers()
        self.machine.restore(durable.snapshot.data)
        self.applied = durable.snapshot.index
        self.in_flight: RaftReady | None = None
        self.reads: dict[int, Any] = {}  # ticket → operation
        self.waiting_reads: list[tuple[int, Any]] = []
        self.core = RaftCore(self.id, durable, self.rng, SETTINGS)
        self.incarnations: dict[str, str] = {}  # peers' incarnations as the transport knows them
        self._config = RaftMemberConfig()
        self.world.after(self.tick_every, self, self.tick)

    def crash(self) -> None:
        if self.in_flight is not None and self.rng.random() < 0.5:
            self.disk.write(self.in_flight)
        self.core = None
        self.generation += 1

    def persisted_config(self) -> RaftMemberConfig:
        """Return the configuration that the member would load on restart."""
        return RaftCore(self.id, self.disk.load(), Random(0), SETTINGS).state.config

    def lose_disk(self) -> None:
        """Crash and erase the disk. The member restarts as a new incarnation that must be added again."""
        self.crash()
        self.disk = Disk(RaftMemberConfig())
        self.disk_copy = None
        self.incarnation += "+"

    def copy_disk(self) -> None:
        self.disk_copy = self.disk.copy(), self.persisted_config()

    def restore_disk(self) -> None:
        """Crash and return to the copy of the disk. The member keeps its incarnation, because it cannot notice."""
        assert self.disk_copy is not None
        self.crash()
        self.disk = self.disk_copy[0].copy()
        self.world.checks.forget_votes(self.id + self.incarnation, self.disk.hard_state.term)

    def tick(self) -> None:
        assert self.core is not None
        self.core.tick()
        self.world.after(self.tick_every, self, self.tick)
        self.pump()

    def receive(self, message: Message) -> None:
        assert self.core is not None
        self.core.step(message)
        self.pump()

    # -- driver

    def pump(self) -> None:
        self._learn_incarnations()
        while self.core is not None and self.in_flight is None and (ready := self.core.ready()) is not None:
            for message in ready.messages:
                self._send(message)
            if ready.must_persist:
                self.in_flight = ready
                self.world.after(1 + self.rng.randrange(self.disk_delay), self, self._on_disk_write_done)
            else:
                self._finish(ready)
        self._compact()

    def _learn_incarnations(self) -> None:
        if self.core is not None and self.core.state.config is not self._config:
            before, self._config = self._config, self.core.state.config
            self.incarnations |= {
                id: b for id, b in self._config.incarnations.items() if before.incarnations.get(id) != b
            }

    def _on_disk_write_done(self) -> None:
        assert self.in_flight is not None
        ready, self.in_flight = self.in_flight, None
        self.disk.write(ready)
        self._finish(ready)
        self.pump()

    def _finish(self, ready: RaftReady) -> None:
        assert self.core is not None
        if ready.snapshot is not None:
            self.machine.restore(ready.snapshot.data)
            self.applied = ready.snapshot.index
        self.core.mark_persisted(ready)
        for message in ready.replies:
            self._send(message)
        for entry in ready.committed:
            self._apply(entry)
        for read in ready.reads:
            if (operation := self.reads.pop(read.ticket, None)) is not None:
                self.waiting_reads.append((read.index, operation))
        self._serve_reads()

    def _send(self, message: Message) -> None:
        if isinstance(message, InstallSnapshot):
            message = msgspec.structs.replace(message, snapshot=self.disk.snapshot)
        if isinstance(message, VoteReply) and message.granted and not message.pre:
            self.world.checks.vote(message.sender + self.incarnation, message.term, message.to)
        self.world.transmit(message)

    def _apply(self, entry: RaftEntry) -> None:
        assert self.core is not None
        assert entry.index == self.applied + 1, "an entry is applied out of order"
        self.world.checks.apply(entry, self.core.state.term)
        self.applied = entry.index
        if entry.kind is RaftEntryKind.DATA:
            self.machine.apply(entry)
            self.world.applied(self, decode(entry.data)[1])

    def _serve_reads(self) -> None:
        ready = [operation for index, operation in self.waiting_reads if index <= self.applied]
        self.waiting_reads = [(index, o) for index, o in self.waiting_reads if index > self.applied]
        for operation in ready:
            self.world.complete_read(self, operation)

    def _compact(self) -> None:
        if self.core is None or self.in_flight is not None:
            return
        log = self.core.state.log
        if self.applied == log.commit and self.applied - log.snapshot.index >= self.world.snapshot_every:
            config = self.core.state.config
            snapshot = RaftSnapshot(
                self.applied, log.term(self.applied), config, self.machine.snapshot(), log.term_starts(self.applied)
            )
            self.disk.save_snapshot(snapshot)
            self.core.compact(snapshot, keep=self.rng.randrange(10))
