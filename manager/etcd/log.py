"""The log in an etcd cluster that the user runs: managers hold nothing durable, etcd orders and keeps.

An entry lies in a frame, a key that one txn puts once; etcd's revisions are the order of frames, and every replica reads
the same frames in that order, by the watch. Conflicts between transactions are decided by the machine's versions as over
Raft. That is what compares on mod_revision would give: an object's version is the entry that wrote it last, there is one
key for each entry, and a replica applies an entry only behind all that etcd put before it. Compares do what versions
cannot: they bind a leader's writes to its election key, and make a txn that is sent twice count once (proposer.py).

Managers meet in the keys below their prefix (keys.py) and nowhere else: several clusters may use one etcd.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import msgspec

from common.errors import Unavailable, leaf_exceptions
from manager.etcd.barriers import ReadBarriers
from manager.etcd.client import EtcdClient
from manager.etcd.compactor import Compactor
from manager.etcd.election import Election
from manager.etcd.follower import LogApplier
from manager.etcd.keys import KeyLayout
from manager.etcd.proposer import Proposer
from manager.raft.membership import Member
from manager.store.log import Machine, not_leader_error


class EtcdLogOptions(msgspec.Struct, frozen=True):
    """`ttl` and `patience` in seconds: how long a silent leader leads on, how long a request is tried. Snapshots are
    taken every so many entries, or bytes of entries."""

    ttl: int = 4
    patience: float = 10.0
    snapshot_every: int = 10_000
    snapshot_size: int = 64 << 20


class _Components(msgspec.Struct, frozen=True):
    election: Election
    proposer: Proposer
    barriers: ReadBarriers
    compactor: Compactor


class EtcdLog:
    """`urls` of etcd's members; `member` is this manager's node id, `address` where other nodes reach it."""

    votes = False  # etcd's members decide

    def __init__(
        self,
        urls: Sequence[str],
        prefix: str,
        member: str,
        *,
        address: str = "",
        context: ssl.SSLContext | None = None,
        options: EtcdLogOptions | None = None,
    ) -> None:
        self._urls = urls
        self._keys = KeyLayout(prefix)
        self._member = member
        self._address = address
        self._context = context
        self._options = options or EtcdLogOptions()
        self._components: _Components | None = None

    @asynccontextmanager
    async def run(self, machine: Machine) -> AsyncIterator[None]:
        keys, options = self._keys, self._options
        # Requests give up a little before those who wait for them: they know better what is wrong.
        async with EtcdClient(self._urls, self._context, options.patience * 0.8) as client:
            election = Election(client, keys, self._member, self._address, options.ttl)
            proposer = Proposer(client, keys, election, options.patience)
            follower = LogApplier(client, keys, machine, proposer.on_frame_applied)
            barriers = ReadBarriers(client, keys, follower, options.patience)
            compactor = Compactor(client, keys, election, machine, options.snapshot_every, options.snapshot_size)
            await follower.load()
            try:
                async with asyncio.TaskGroup() as group:
                    work = [follower.run(), proposer.run(follower), barriers.run(), barriers.probe_watch()]
                    tasks = [group.create_task(each) for each in work]
                    try:
                        await election.refresh(barriers.barrier)  # alone, it leads at once
                        tasks += [
                            group.create_task(each)
                            for each in (election.run(barriers.barrier), compactor.run(follower))
                        ]
                        self._components = _Components(election, proposer, barriers, compactor)
                        yield
                    finally:
                        self._components = None
                        for task in tasks:
                            task.cancel()
                        await election.resign()
            except BaseExceptionGroup as failures:
                # As it was raised: a failure of the body must reach the caller as itself.
                raise next(leaf_exceptions(failures)) from None

    async def propose(self, data: bytes, *, leading: bool = False) -> int:
        parts = self._require_components()
        fence = parts.election.fencing_token() if leading else 0
        if leading and not fence:
            raise not_leader_error()
        return await parts.proposer.propose(data, fence)

    async def barrier(self) -> None:
        await self._require_components().barriers.barrier()

    def set_snapshot_policy(self, every: int, older: int) -> None:
        """Take a snapshot every so many entries from now on. In etcd none but the newest is kept."""
        self._require_components().compactor.every = every

    def force_compaction(self) -> None:
        """See RaftLog.forget. Here it is with the next entry."""
        self._require_components().compactor.force_snapshot = True

    def is_leader(self) -> bool:
        return self.term() > 0

    def term(self) -> int:
        return self._components.election.fencing_token() if self._components is not None else 0

    async def confirm_leadership(self) -> int:
        return await self._require_components().election.confirm_leadership()

    async def wait_for_leadership(self, wanted: bool) -> None:
        await self._require_components().election.wait_for_leadership(wanted)

    @property
    def leader(self) -> str:
        """The leading manager's node id, "" where none is known."""
        return self._require_components().election.leader

    # -- the managers that belong to the cluster, as over Raft (manager/raft/log.py)

    @property
    def incarnation(self) -> str:
        """A manager's disk holds nothing here: it may come and go."""
        return ""

    async def wait_until_joined(self) -> None:
        """A manager belongs to the others as soon as the log runs."""

    def members(self) -> list[Member]:
        return self._require_components().election.members()

    async def add(self, id: str, address: str, incarnation: str = "") -> None:
        """Let the manager `id`, which listens at `address`, belong to the cluster. Raises Unavailable."""
        await self._require_components().election.add(id, address)

    async def remove(self, id: str) -> None:
        """As leader: take the manager out of the cluster. Raises Unavailable where this manager does not lead, also after
        it stepped back because `id` is itself."""
        await self._require_components().election.remove(id)

    def _require_components(self) -> _Components:
        if self._components is None:
            raise Unavailable("the log is closed: no change can be committed")
        return self._components
