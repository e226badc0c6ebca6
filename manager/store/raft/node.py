"""Drives the Raft core: connects it to the clock, the disk, the transport and the state machine.

All pending work is batched into one `RaftReady`, which costs one write and one fdatasync in a background thread. Batches are processed
in order.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import msgspec

from common.aio.change_signal import ChangeSignal
from common.errors import NoSpace, ShoalError, Unavailable
from manager.store.log import ReplicatedStateMachine, not_leader_error, wait_for_condition
from manager.store.raft.compactor import RaftLogCompactor
from manager.store.raft.contacts import MemberContactTracker
from manager.store.raft.core import (
    DivergedLogError,
    InstallSnapshot,
    Message,
    RaftCore,
    RaftCoreSettings,
    RaftEntry,
    RaftEntryKind,
    RaftMemberConfig,
    RaftReady,
    RaftRole,
)
from manager.store.raft.damage import DIVERGED_LOG_HINT, SupersededLogError
from manager.store.raft.membership import RaftMembership
from manager.store.raft.snapshot_sender import SnapshotSender
from manager.store.raft.stats import RaftStats
from manager.store.raft.storage import RaftStorage
from manager.store.raft.transport import RaftTransport
from manager.store.raft.waiters import (
    PendingLinearizableReads,
    PendingProposals,
    split_into_batches,
    strip_proposal_header,
)

NO_LEADER_MESSAGE = (
    "The swarm does not have a leader. It's possible that too few managers are online. "
    "Make sure more than half of the managers are online."
)


class RaftOptions(msgspec.Struct, frozen=True):
    """Configures the driver.
    `tick` is in seconds, and a proposal waits `timeout_ticks` for a quorum. A snapshot is taken every `snapshot_every` entries, and
    `keep` entries stay in memory for slow followers. `observe` receives each commit's duration in seconds.
    """

    tick: float = 0.1
    timeout_ticks: int = 100
    snapshot_every: int = 10_000
    keep: int = 500
    core: RaftCoreSettings = RaftCoreSettings()
    observe: Callable[[float], None] = lambda seconds: None


class RaftNode:
    """Runs one Raft member until `stop` is called. `endpoint` is its address and incarnation."""

    def __init__(
        self,
        core: RaftCore,
        storage: RaftStorage,
        machine: ReplicatedStateMachine,
        transport: RaftTransport,
        options: RaftOptions,
        endpoint: tuple[str, str] = ("", ""),
    ) -> None:
        self._core = core
        self._storage = storage
        self._machine = machine
        self._transport = transport
        self._options = options
        self._address_and_incarnation = endpoint
        self._disk = ThreadPoolExecutor(1, thread_name_prefix="raft-disk")
        self._compactor = RaftLogCompactor(core, storage, machine, self._disk, options.snapshot_every, options.keep)
        self._wake = asyncio.Event()
        self._resume_ticks = asyncio.Event()
        self._stopping = False
        self._failure: Exception | None = None
        self._disk_full_message = ""
        self._applied = core.state.log.delivered
        self._proposals = PendingProposals(options.observe)
        self._barriers = PendingLinearizableReads()
        self._leader = ""
        self._leader_term = 0  # the term in which `is_leader` became true
        self._is_leading, self._is_following = asyncio.Event(), asyncio.Event()
        self._is_following.set()
        self._config = RaftMemberConfig()
        self._iteration_done = ChangeSignal()
        self._contacts = MemberContactTracker(core)
        self._snapshot_sender = SnapshotSender(core, storage, transport, self._wake.set)
        self.membership = RaftMembership(
            core,
            self._contacts,
            self._iteration_done,
            options.timeout_ticks,
            self._wake.set,
            self._snapshot_sender.is_sending_to,
            self.barrier,
        )

    # -- public interface

    async def propose(self, data: bytes, *, leading: bool = False) -> int:
        """See `ConsensusLog.propose`."""
        if leading and not self.is_leader():
            raise not_leader_error()
        deadline = self._contacts.now + self._options.timeout_ticks
        future = self._proposals.add(data, deadline, self._leader_term if leading else 0)
        self._wake.set()
        self._resume_ticks.set()  # the proposal must expire even if the disk blocks the driver
        return await future

    async def barrier(self) -> None:
        """See `ConsensusLog.barrier`."""
        future = self._barriers.add()
        self._wake.set()
        try:
            async with asyncio.timeout(self._options.timeout_ticks * self._options.tick):
                await future
        except TimeoutError:
            raise Unavailable(NO_LEADER_MESSAGE) from None

    async def check_available(self, timeout: float) -> None:
        """See `ConsensusLog.check_available`."""
        try:
            async with asyncio.timeout(timeout):
                await self.barrier()
        except (TimeoutError, Unavailable):
            if self._disk_full_message:  # the driver serves no reads while it retries a write
                raise NoSpace(self._disk_full_message) from None
            raise Unavailable(NO_LEADER_MESSAGE) from None

    def set_snapshot_policy(self, every: int, older: int) -> None:
        """See `RaftLog.set_snapshot_policy`."""
        self._compactor.every = every
        self._storage.set_snapshot_retention(older)

    def deliver(self, message: Message) -> None:
        """Process a peer's message. Errors are raised in the driver, not in the transport."""
        if message.to != self._core.state.id or self._failure is not None:
            return
        self._contacts.record_contact(message)
        if self._contacts.is_foreign_leader(message.sender):
            self._failure = SupersededLogError(
                f"this manager's Raft log predates the group that {message.sender} leads: restarting to join that group"
            )
        try:
            self._core.step(message)
        except DivergedLogError as failure:
            self._failure = ShoalError(f"{failure}: {DIVERGED_LOG_HINT}")
        except AssertionError as failure:
            self._failure = failure
        self._wake.set()

    def on_disconnect(self, id: str) -> None:
        self._core.report_disconnect(id)

    def is_leader(self) -> bool:
        return self._is_leading.is_set()

    def term(self) -> int:
        return self._leader_term if self.is_leader() else 0

    async def wait_for_leadership(self, wanted: bool) -> None:
        await wait_for_condition(self._is_leading if wanted else self._is_following, lambda: self.is_leader() is wanted)

    async def wait_until_joined(self, address: str) -> None:
        """See `RaftLog.wait_until_joined`."""
        await self.membership.wait_until_joined(address)

    def stats(self) -> RaftStats:
        state = self._core.state
        return RaftStats(
            leader=state.leader,
            is_leader=state.role is RaftRole.LEADER,
            term=state.term,
            commit=state.log.commit,
            applied=self._applied,
            last=state.log.last_index,
            snapshot=state.log.snapshot.index,
            pending_proposals=self._proposals.count,
            log_bytes=self._storage.log_bytes,
            snapshot_bytes=self._storage.snapshot_bytes,
        )

    def stop(self) -> None:
        self._stopping = True
        self._wake.set()

    # -- the driver

    async def run(self) -> None:
        """Process each `RaftReady` until `stop` is called. Raises disk errors other than a full disk."""
        try:
            async with asyncio.TaskGroup() as group:
                ticker = group.create_task(self._tick())
                while not self._stopping:
                    await self._run_iteration(group)
                ticker.cancel()
                self._snapshot_sender.stop()
        finally:
            self._disk.shutdown()
            self._proposals.fail(Unavailable("cannot commit changes: the log is closed"))
            self._barriers.fail(Unavailable("cannot read the committed state: the log is closed"))
            self._iteration_done.close(Unavailable("cannot change Raft membership: the log is closed"))

    async def _run_iteration(self, group: asyncio.TaskGroup) -> None:
        self._wake.clear()
        if self._failure is not None:
            raise self._failure
        self._submit_pending()
        self._sync_members()
        ready = self._core.ready()
        if ready is not None:
            await self._process_ready(ready, group)
        self._update_leadership()
        await self._compactor.start_or_finish_snapshot(group, self._applied, self._contacts.now, self._wake)
        self._iteration_done.notify()
        if not self._is_quiescent():
            self._resume_ticks.set()
        if ready is None:
            await self._wake.wait()

    async def _tick(self) -> None:
        while True:
            if self._is_quiescent():
                self._resume_ticks.clear()
                await self._resume_ticks.wait()
            await asyncio.sleep(self._options.tick)
            self._contacts.tick()
            self._core.tick()
            self._snapshot_sender.tick()
            self._proposals.expire(self._contacts.now)
            if self._contacts.now % self._options.core.election == 0:
                self._barriers.retry()
            self._wake.set()

    def _is_quiescent(self) -> bool:
        """Return whether nothing depends on ticks, because this member leads a group of one and awaits no deadline."""
        if len(self._core.state.config.members) != 1 or not self.is_leader():
            return False
        has_deadline = self._proposals.count or self._compactor.is_retry_pending(self._contacts.now)
        return not has_deadline and self._contacts.is_warmed_up() and not self._contacts.has_recent_contact()

    def _submit_pending(self) -> None:
        state = self._core.state
        self._proposals.fail_other_terms(state.term if state.role is RaftRole.LEADER else 0)
        if (queued := self._proposals.queued()) and all(
            self._core.propose(batch) >= 0 for batch in split_into_batches(queued)
        ):
            self._proposals.mark_submitted()
        if state.leader and (ticket := self._barriers.issue_ticket()):
            self._core.request_read_index(ticket)

    async def _process_ready(self, ready: RaftReady, group: asyncio.TaskGroup) -> None:
        for message in ready.messages:
            if isinstance(message, InstallSnapshot):
                self._snapshot_sender.start(group, message)
            else:
                self._transport.send(message)
        if ready.must_persist:
            await asyncio.sleep(0)  # flush messages first, so that followers write in parallel
            if not await self._persist(ready):
                return
        if ready.snapshot is not None:
            self._machine.restore(ready.snapshot.index, ready.snapshot.data)
            self._applied = ready.snapshot.index
        self._core.mark_persisted(ready)
        for message in ready.replies:
            self._transport.send(message)
        if ready.replies:
            await asyncio.sleep(0)  # flush replies first, since a peer is waiting
        for entry in ready.committed:
            self._apply(entry)
        for read in ready.reads:
            self._barriers.on_read_index(read.ticket, read.index)
        self._barriers.on_applied(self._applied)

    async def _persist(self, ready: RaftReady) -> bool:
        """Write `ready` to disk. A full disk fails pending proposals, and the write is retried. Return False if the node stops first."""
        while not self._stopping:
            try:
                await asyncio.get_running_loop().run_in_executor(self._disk, self._storage.save, ready)
            except NoSpace as error:
                self._disk_full_message = error.message
                self._proposals.fail(error)
                await asyncio.sleep(self._options.tick)
            else:
                self._disk_full_message = ""
                return True
        return False

    def _apply(self, entry: RaftEntry) -> None:
        if entry.kind is RaftEntryKind.DATA:
            error = self._machine.apply(entry.index, strip_proposal_header(entry.data))
            self._proposals.resolve(entry.data, entry.index, error)
        self._applied = entry.index

    def _update_leadership(self) -> None:
        state = self._core.state
        if state.leader != self._leader:
            if self._leader:
                error = Unavailable("the leader changed; the change may still commit later")
                self._proposals.fail(error, submitted_only=True)
                self._barriers.retry()
            self._leader = state.leader
        # Report leadership only once all earlier commits are applied, so that control loops never start on a stale view.
        if state.role is RaftRole.LEADER and self._applied >= state.first_index:
            if self._leader_term != state.term:
                self._leader_term, self._contacts.leader_since = state.term, self._contacts.now
            self._is_following.clear()
            self._is_leading.set()
        else:
            self._is_leading.clear()
            self._is_following.set()

    def _sync_members(self) -> None:
        if self._core.state.config is not self._config:
            self._config = self._core.state.config
            self._transport.update_members(self._config)
        if self.is_leader():
            self.membership.register_self(*self._address_and_incarnation)
