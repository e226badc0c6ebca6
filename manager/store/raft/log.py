"""Implements the `ConsensusLog` protocol with Raft."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

from common.errors import Unavailable, leaf_exceptions
from manager.store.log import ReplicatedStateMachine, not_leader_error
from manager.store.raft.core import PersistedRaftState, RaftCore, RaftMemberConfig, RaftRole
from manager.store.raft.damage import SupersededLogError
from manager.store.raft.membership import ConsensusMember
from manager.store.raft.node import RaftNode, RaftOptions
from manager.store.raft.stats import RaftStats
from manager.store.raft.storage import RaftStorage
from manager.store.raft.transport import NullRaftTransport, RaftTransport


class RaftLog:
    """Runs the Raft member with node ID `member`, which stores its data in one directory and listens at `address`.
    An empty directory bootstraps a single-member group or, with `joins`, waits to be added to a group. `force_new` makes this
    manager the only member; the others must be permanently lost. The first of `keys` (32 bytes each) encrypts new files. The rest
    decrypt older files until a snapshot replaces them.
    """

    votes = True

    def __init__(
        self,
        directory: Path,
        member: str,
        *,
        address: str = "",
        joins: bool = False,
        force_new: bool = False,
        keys: Sequence[bytes] = (),
        options: RaftOptions | None = None,
        transport: RaftTransport | None = None,
    ) -> None:
        self._directory = directory
        self._member = member
        self._address = address
        self._joins = joins
        self._force_new = force_new
        self._keys = keys
        self._options = options or RaftOptions()
        self._transport = transport or NullRaftTransport()
        self._node: RaftNode | None = None
        self._incarnation = ""

    @asynccontextmanager
    async def run(self, machine: ReplicatedStateMachine) -> AsyncIterator[None]:
        storage = RaftStorage(self._directory, self._keys)
        try:
            core = await self._load(storage, machine)
            node = RaftNode(core, storage, machine, self._transport, self._options, (self._address, self._incarnation))
            async with (
                self._transport.run(self._incarnation, node.deliver, node.on_disconnect),
                asyncio.TaskGroup() as group,
            ):
                group.create_task(node.run())
                self._node = node
                try:
                    await self._elect_if_sole_voter(core, node)
                    yield
                finally:
                    self._node = None
                    await _stop_gracefully(core, node)
        except BaseExceptionGroup as failures:
            if failures.subgroup(SupersededLogError):
                await asyncio.to_thread(storage.set_aside)
            # Unwrap the group, so that the caller sees the body's original exception.
            raise next(leaf_exceptions(failures)) from None
        finally:
            storage.close()

    async def propose(self, data: bytes, *, leading: bool = False) -> int:
        return await self._require_node().propose(data, leading=leading)

    async def barrier(self) -> None:
        await self._require_node().barrier()

    async def check_available(self, timeout: float) -> None:
        await self._require_node().check_available(timeout)

    def set_snapshot_policy(self, every: int, older: int) -> None:
        """Take a snapshot every `every` entries, and retain `older` snapshots in addition to the newest."""
        self._require_node().set_snapshot_policy(every, older)

    def is_leader(self) -> bool:
        return self._node is not None and self._node.is_leader()

    def term(self) -> int:
        return self._node.term() if self._node is not None else 0

    async def confirm_leadership(self) -> int:
        """Confirm leadership with a read barrier, whose quorum shows that no newer leader existed when the call started."""
        term = self.term()
        await self.barrier()
        if not term or self.term() != term:
            raise not_leader_error()
        return term

    async def wait_for_leadership(self, wanted: bool) -> None:
        await self._require_node().wait_for_leadership(wanted)

    # -- membership

    @property
    def incarnation(self) -> str:
        """Return the ID of this member's data directory, which lets `add` detect a lost disk."""
        return self._incarnation

    @property
    def leader(self) -> str:
        """Return the leader's ID, or "" if it is unknown."""
        return self._require_node().stats().leader

    def stats(self) -> RaftStats:
        return self._require_node().stats()

    def members(self) -> list[ConsensusMember]:
        """Return the members of the latest committed configuration, including learners."""
        return self._require_node().membership.members()

    async def wait_until_joined(self, address: str = "") -> None:
        """Wait until this member is a voter and, if `address` is given, is registered at that address."""
        await self._require_node().wait_until_joined(address)

    async def add(self, id: str, address: str, incarnation: str = "") -> None:
        """Add `id` as a learner, promote it once it has caught up, and return when it is a voter. Leader only; idempotent.

        A member with a different `incarnation` has lost its disk and is removed first. Raises Conflict if that removal would lose
        the quorum, and Unavailable if this member is not the leader or the new member does not respond.
        """
        await self._require_node().membership.add(id, address, incarnation)

    async def remove(self, id: str) -> None:
        """Remove `id` from the group. Leader only; idempotent.

        Raises Conflict if `id` is the last voter or too few other voters are reachable. Raises Unavailable if this member is not the
        leader. A leader that removes itself only transfers leadership, and then raises Unavailable too.
        """
        await self._require_node().membership.remove(id)

    async def transfer_leadership(self) -> None:
        """Transfer leadership to another member. Raises Unavailable if none takes over."""
        await self._require_node().membership.transfer_leadership()

    # -- internals

    async def _load(self, storage: RaftStorage, machine: ReplicatedStateMachine) -> RaftCore:
        persisted = await asyncio.to_thread(self._read_storage, storage)
        if persisted.snapshot.index:
            machine.restore(persisted.snapshot.index, persisted.snapshot.data)
        return RaftCore(self._member, persisted, Random(), self._options.core)

    def _read_storage(self, storage: RaftStorage) -> PersistedRaftState:
        self._incarnation = storage.lock_directory()
        bootstrap = RaftMemberConfig(frozenset([self._member]), incarnations={self._member: self._incarnation})
        persisted = storage.load(RaftMemberConfig() if self._joins else bootstrap)
        if self._force_new:
            persisted = storage.force_new_cluster(persisted, self._member, self._address)
            self._incarnation = storage.incarnation
        return persisted

    async def _elect_if_sole_voter(self, core: RaftCore, node: RaftNode) -> None:
        """Elect a sole voter immediately, so that the log opens with every acknowledged entry applied."""
        if core.state.config.voters == {self._member}:
            core.campaign()
            await node.wait_for_leadership(True)

    def _require_node(self) -> RaftNode:
        if self._node is None:
            raise Unavailable("cannot commit changes: the log is closed")
        return self._node


async def _stop_gracefully(core: RaftCore, node: RaftNode) -> None:
    """Stop the node, transferring leadership first so that the others need not wait for an election timeout."""
    try:
        if core.state.role is RaftRole.LEADER and len(core.state.config.voters) > 1:
            await node.membership.transfer_leadership()
    except Unavailable:
        pass  # the others will hold an election
    finally:
        node.stop()
