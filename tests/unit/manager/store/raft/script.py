"""Interprets Raft scenario scripts, in which each command follows "> " and its full trace appears below it.

Commands:
  group ID… [learners ID…]     start with these members, all with empty logs
  tick ID… N                   advance these members' clocks by N ticks
  campaign ID                  start an election
  lead ID                      win an election and commit the first entry; traces only the result
  propose ID WORD…             propose these entries as one batch; x*70 is 70 bytes long
  change ID voters ID… [learners ID…]    propose a configuration change
  transfer ID TO               transfer leadership
  read ID TICKET               request a read index
  compact ID                   snapshot the applied state and discard the log up to it
  crash ID, start ID           power off, losing unpersisted state; power on
  cut ID…                      drop all messages to or from these members; "cut" alone heals
  ready ID                     process one member's pending work; its messages are queued
  again                        redeliver the messages of the last deliver or run
  deliver                      deliver all queued messages
  run                          repeat ready for all members and deliver, until idle
  status                       print one line per member

In the trace, "a>b Append …" is a sent message and "a>b lost …" a dropped one. "a persists …" and "a applies …" are actions of the
member's driver.
"""

from collections.abc import Callable
from random import Random

import msgspec

from manager.store.raft.core import (
    InstallSnapshot,
    Message,
    RaftCore,
    RaftCoreSettings,
    RaftEntry,
    RaftEntryKind,
    RaftMemberConfig,
    RaftReady,
    RaftSnapshot,
)
from manager.store.raft.core.types import decode_config
from tests.simulation.raft_member import Disk

SETTINGS = RaftCoreSettings(election=10, heartbeat=3, batch=64, window=3, startup_wait=0)


class FixedRandom(Random):
    """Fixes the election timeout at 15 ticks, so the script decides which member campaigns first. A lease lasts 10 ticks."""

    def randrange(self, *_: object, **__: object) -> int:
        return 5


class Script:
    def __init__(self) -> None:
        self._cores: dict[str, RaftCore] = {}
        self._disks: dict[str, Disk] = {}
        self._queued: list[Message] = []
        self._delivered: list[Message] = []
        self._cut: set[str] = set()
        self._trace: list[str] = []

    def perform(self, command: str) -> list[str]:
        """Run one command and return its trace."""
        self._trace = []
        verb, *words = command.split()
        act: Callable[..., None] = getattr(self, f"do_{verb}")
        act(*words)
        return self._trace

    def _record(self, text: str) -> None:
        self._trace.append(text)

    def _add_member(self, id: str, config: RaftMemberConfig) -> None:
        self._disks[id] = Disk(config)
        self.do_start(id)

    # -- commands

    def do_group(self, *words: str) -> None:
        config = parse_config(words)
        for id in config.members:
            self._add_member(id, config)

    def do_tick(self, *words: str) -> None:
        for id in words[:-1]:
            for _ in range(int(words[-1])):
                self._cores[id].tick()

    def do_campaign(self, id: str) -> None:
        self._cores[id].campaign()

    def do_lead(self, id: str) -> None:
        self.do_campaign(id)
        self.do_run()
        state = self._cores[id].state
        self._trace = [f"{id} leads in term {state.term}, commit {state.log.commit}"]

    def do_propose(self, id: str, *words: str) -> None:
        index = self._cores[id].propose([expand_payload(word) for word in words])
        self._record({-1: "refused", 0: "passed on"}.get(index, f"at {index}"))

    def do_change(self, id: str, _: str, *words: str) -> None:
        config = parse_config(words)
        for new in config.members:
            if new not in self._disks:
                self._add_member(new, RaftMemberConfig())
        self._record("proposed" if self._cores[id].change_config(config) else "refused")

    def do_transfer(self, id: str, to: str) -> None:
        self._record("begun" if self._cores[id].transfer_leadership(to) else "refused")

    def do_read(self, id: str, ticket: str) -> None:
        self._record("asked" if self._cores[id].request_read_index(int(ticket)) else "no leader is known")

    def do_compact(self, id: str) -> None:
        state = self._cores[id].state
        index = state.log.delivered
        snapshot = RaftSnapshot(index, state.log.term(index), state.config, b"state")
        self._disks[id].save_snapshot(snapshot)
        self._cores[id].compact(snapshot, keep=0)

    def do_crash(self, id: str) -> None:
        del self._cores[id]

    def do_start(self, id: str) -> None:
        self._cores[id] = RaftCore(id, self._disks[id].load(), FixedRandom(), SETTINGS)

    def do_cut(self, *ids: str) -> None:
        self._cut = set(ids)

    def _is_partitioned(self, message: Message) -> bool:
        return bool({message.sender, message.to} & self._cut)

    def do_deliver(self) -> None:
        self._delivered, self._queued = self._queued, []
        self.do_again()

    def do_again(self) -> None:
        for message in self._delivered:
            if message.to in self._cores and not self._is_partitioned(message):
                self._cores[message.to].step(message)

    def do_run(self) -> None:
        for _ in range(50):
            before = len(self._trace)
            for id in sorted(self._cores):
                self.do_ready(id)
            if len(self._trace) == before and not self._queued:
                return
            self.do_deliver()
        raise AssertionError("the group does not become idle")

    def do_status(self) -> None:
        for id, core in sorted(self._cores.items()):
            state, log = core.state, core.state.log
            self._record(
                f"{id} {state.role.value} term {state.term} leader {state.leader or '-'}"
                f" log {log.offset}..{log.last_index}/{log.last_term} commit {log.commit}"
            )

    def do_ready(self, id: str) -> None:
        while (ready := self._cores[id].ready()) is not None:
            self._process_ready(id, ready)

    def _process_ready(self, id: str, ready: RaftReady) -> None:
        self._send(ready.messages)
        if ready.must_persist:
            self._disks[id].write(ready)
            self._record(f"{id} persists {show_persisted(ready)}")
        self._cores[id].mark_persisted(ready)
        self._send(ready.replies)
        for entry in ready.committed:
            self._record(f"{id} applies {show_entry(entry)}")
        for read in ready.reads:
            self._record(f"{id} may read {read.ticket} at {read.index}")

    def _send(self, messages: list[Message]) -> None:
        for message in messages:
            if isinstance(message, InstallSnapshot):
                snapshot = self._disks[message.sender].snapshot
                message = msgspec.structs.replace(message, snapshot=snapshot)
            lost = "lost " if self._is_partitioned(message) else ""
            self._record(f"{message.sender}>{message.to} {lost}{show_message(message)}")
            self._queued.append(message)


def parse_config(words: tuple[str, ...]) -> RaftMemberConfig:
    """Parse a member list such as "a b learners c"."""
    split = words.index("learners") if "learners" in words else len(words)
    return RaftMemberConfig(voters=frozenset(words[:split]), learners=frozenset(words[split + 1 :]))


def expand_payload(word: str) -> bytes:
    """Expand "x*70" to 70 repetitions of "x"."""
    text, _, count = word.partition("*")
    return text.encode() * int(count or 1)


def show_entry(entry: RaftEntry) -> str:
    match entry.kind:
        case RaftEntryKind.EMPTY:
            payload = "-"
        case RaftEntryKind.CONFIG:
            payload = show_config(decode_config(entry.data))
        case _:
            payload = entry.data.decode() if len(entry.data) < 20 else f"{entry.data[:1].decode()}*{len(entry.data)}"
    return f"{entry.index}/{entry.term}:{payload}"


def show_config(config: RaftMemberConfig) -> str:
    learners = f" learners {' '.join(sorted(config.learners))}" if config.learners else ""
    return f"({' '.join(sorted(config.voters))}{learners})"


def show_persisted(ready: RaftReady) -> str:
    state = ready.hard_state
    parts = [f"term {state.term} vote {state.vote or '-'} commit {state.commit}"]
    if ready.snapshot is not None:
        parts.append(f"snapshot {ready.snapshot.index}/{ready.snapshot.term}")
    if ready.cut >= 0:
        parts.append(f"nothing behind {ready.cut}")
    return " ".join([*parts, *map(show_entry, ready.entries)])


def show_message(message: Message) -> str:
    """Format a message's type and fields, omitting empty and uninformative ones."""
    words = [type(message).__name__, f"term {message.term}"]
    for name in message.__struct_fields__[3:]:
        value = getattr(message, name)
        match value:
            case RaftSnapshot():
                words.append(f"{value.index}/{value.term} {show_config(value.config)}")
            case [RaftEntry(), *_]:
                words += map(show_entry, value)
            case bool():
                words += [name] if value else []
            case [] | bytes():
                continue
            case 0 if name in ("hint", "hint_term", "read"):
                continue
            case _:
                words.append(f"{name} {value}")
    return " ".join(words)
