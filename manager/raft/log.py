"""The Raft log as the store sees it: files in one folder, a member in the group, entries to the machine."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

from common.errors import Unavailable, leaf_exceptions
from manager.raft.core import Config, Core, PersistedState, Role
from manager.raft.membership import Member
from manager.raft.node import RaftNode, RaftOptions
from manager.raft.numbers import RaftStats
from manager.raft.storage import Storage
from manager.raft.transport import NullTransport, Transport
from manager.store.log import Machine, not_leader_error


class RaftLog:
    """`member` is this manager's node id, `address` where others reach it. An empty `folder` begins a group of one, or
    with `joins` waits to be added to one. `force_new` makes this manager the only one, whatever it knows of others: they
    must be gone for good. The first of `keys` (32 bytes each) seals what is written to the disk from now on, the others
    open what older ones sealed, until a snapshot has replaced it."""

    votes = True

    def __init__(
        self,
        folder: Path,
        member: str,
        *,
        address: str = "",
        joins: bool = False,
        force_new: bool = False,
        keys: Sequence[bytes] = (),
        options: RaftOptions | None = None,
        transport: Transport | None = None,
    ) -> None:
        self._folder = folder
        self._member = member
        self._address = address
        self._joins = joins
        self._force_new = force_new
        self._keys = keys
        self._options = options or RaftOptions()
        self._transport = transport or NullTransport()
        self._node: RaftNode | None = None
        self._incarnation = ""

    @asynccontextmanager
    async def run(self, machine: Machine) -> AsyncIterator[None]:
        storage = Storage(self._folder, self._keys)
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
            # As it was raised: a failure of the body must reach the caller as itself.
            raise next(leaf_exceptions(failures)) from None
        finally:
            storage.close()

    async def propose(self, data: bytes, *, leading: bool = False) -> int:
        return await self._require_node().propose(data, leading=leading)

    async def barrier(self) -> None:
        await self._require_node().barrier()

    def set_snapshot_policy(self, every: int, older: int) -> None:
        """Take a snapshot every so many entries from now on, and keep so many older ones beside it."""
        self._require_node().set_snapshot_policy(every, older)

    def force_compaction(self) -> None:
        """Let a snapshot take the place of all entries now: some have what is no more in the state, and must not be read again."""
        self._require_node().force_compaction()

    def is_leader(self) -> bool:
        return self._node is not None and self._node.is_leader()

    def term(self) -> int:
        return self._node.term() if self._node is not None else 0

    async def confirm_leadership(self) -> int:
        """No other leader can have begun before the barrier did: it asks a quorum."""
        term = self.term()
        await self.barrier()
        if not term or self.term() != term:
            raise not_leader_error()
        return term

    async def wait_for_leadership(self, wanted: bool) -> None:
        await self._require_node().wait_for_leadership(wanted)

    # -- the group

    @property
    def incarnation(self) -> str:
        """Which life this member lives: its disk's. `add` wants it, so that a lost disk is noticed."""
        return self._incarnation

    @property
    def leader(self) -> str:
        """The leading member's id, "" where none is known."""
        return self._require_node().stats().leader

    def stats(self) -> RaftStats:
        return self._require_node().stats()

    def members(self) -> list[Member]:
        """All members that the newest committed configuration names, learners too."""
        return self._require_node().membership.members()

    async def wait_until_joined(self, address: str = "") -> None:
        """Return once this member is a voter, and known to listen at `address` where one is given."""
        await self._require_node().wait_until_joined(address)

    async def add(self, id: str, address: str, incarnation: str = "") -> None:
        """As leader: make `id`, which listens at `address`, a voter, and return once it is: it learns first, until it has
        caught up. Does nothing where that is so already. A member of another `incarnation` than was known lost its disk: it
        is removed first. Raises Unavailable where this member does not lead, or the other one does not answer, and
        Conflict where a lost member cannot be replaced without losing the quorum."""
        await self._require_node().membership.add(id, address, incarnation)

    async def remove(self, id: str) -> None:
        """As leader: let `id` not be a member. Does nothing where that is so already. Raises Conflict where it is the last
        voter, or too few of the others answer; Unavailable where this member does not lead, also after it handed over
        because `id` is itself."""
        await self._require_node().membership.remove(id)

    async def transfer_leadership(self) -> None:
        """As leader: let another one lead. Raises Unavailable where none takes over."""
        await self._require_node().membership.transfer_leadership()

    # -- inside

    async def _load(self, storage: Storage, machine: Machine) -> Core:
        durable = await asyncio.to_thread(self._read_storage, storage)
        if durable.snapshot.index:
            machine.restore(durable.snapshot.index, durable.snapshot.data)
        return Core(self._member, durable, Random(), self._options.core)

    def _read_storage(self, storage: Storage) -> PersistedState:
        self._incarnation = storage.open()
        alone = Config(frozenset([self._member]), incarnations={self._member: self._incarnation})
        durable = storage.load(Config() if self._joins else alone)
        if self._force_new:
            durable = storage.force_new_cluster(durable, self._member, self._address)
            self._incarnation = storage.incarnation
        return durable

    async def _elect_if_sole_voter(self, core: Core, node: RaftNode) -> None:
        """Alone, a member need not wait for anybody: it leads at once, and opens with all that it ever acknowledged."""
        if core.state.config.voters == {self._member}:
            core.campaign()
            await node.wait_for_leadership(True)

    def _require_node(self) -> RaftNode:
        if self._node is None:
            raise Unavailable("the log is closed: no change can be committed")
        return self._node


async def _stop_gracefully(core: Core, node: RaftNode) -> None:
    """Stop, and spare the others the wait for an election."""
    try:
        if core.state.role is Role.LEADER and len(core.state.config.voters) > 1:
            await node.membership.transfer_leadership()
    except Unavailable:
        pass  # they elect one
    finally:
        node.stop()
