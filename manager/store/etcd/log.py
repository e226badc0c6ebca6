"""Implements the `ConsensusLog` protocol on a user-operated etcd cluster, which provides ordering and durability.

Entries are batched into frames, and each frame is a key that one txn writes once. Every replica watches the frames and applies them in
etcd's revision order. As with Raft, the state machine detects conflicts through object versions. This is equivalent to comparing
mod_revision: an object's version identifies the entry that last wrote it, and entries are applied in order. Txn compares are needed
only to fence a leader's writes with its election key and to deduplicate retried txns (manager/store/etcd/proposer.py).

A cluster uses only the keys under its prefix (manager/store/etcd/keys.py), so several clusters can share one etcd.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import msgspec

from common.errors import Unavailable, leaf_exceptions
from manager.store.etcd.applier import EtcdLogApplier
from manager.store.etcd.barriers import EtcdReadBarriers
from manager.store.etcd.client import EtcdClient
from manager.store.etcd.compactor import EtcdLogCompactor
from manager.store.etcd.election import EtcdLeaderElection
from manager.store.etcd.keys import EtcdKeyLayout
from manager.store.etcd.proposer import EtcdLogProposer
from manager.store.etcd.wire import compare_create_revision, put_op
from manager.store.log import ReplicatedStateMachine, not_leader_error
from manager.store.raft.membership import ConsensusMember


class EtcdLogOptions(msgspec.Struct, frozen=True):
    """Configures the etcd log. `ttl` is the leader's lease and `request_timeout` is the request timeout, both in seconds.

    A snapshot is taken after `snapshot_every` entries or `snapshot_size` bytes of entries.
    """

    ttl: int = 4
    request_timeout: float = 10.0
    snapshot_every: int = 10_000
    snapshot_size: int = 64 << 20


class _Components(msgspec.Struct, frozen=True):
    client: EtcdClient
    election: EtcdLeaderElection
    proposer: EtcdLogProposer
    barriers: EtcdReadBarriers
    compactor: EtcdLogCompactor


class EtcdLog:
    """Stores the log in the etcd cluster at `urls`. `member` is this manager's node ID, and `address` is its advertised address."""

    votes = False  # the quorum is etcd's, not the managers'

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
        self._keys = EtcdKeyLayout(prefix)
        self._member = member
        self._address = address
        self._context = context
        self._options = options or EtcdLogOptions()
        self._components: _Components | None = None

    @asynccontextmanager
    async def run(self, machine: ReplicatedStateMachine) -> AsyncIterator[None]:
        keys, options = self._keys, self._options
        # The client gets a shorter timeout than its callers, because it reports more specific errors.
        async with EtcdClient(self._urls, self._context, options.request_timeout * 0.8) as client:
            election = EtcdLeaderElection(client, keys, self._member, self._address, options.ttl)
            proposer = EtcdLogProposer(client, keys, election, options.request_timeout)
            applier = EtcdLogApplier(client, keys, machine, proposer.on_frame_applied)
            barriers = EtcdReadBarriers(client, keys, applier, options.request_timeout)
            compactor = EtcdLogCompactor(client, keys, election, machine, options.snapshot_every, options.snapshot_size)
            await applier.load()
            try:
                async with asyncio.TaskGroup() as group:
                    coros = [applier.run(), proposer.run(applier), barriers.run(), barriers.monitor_watch_lag()]
                    tasks = [group.create_task(coro) for coro in coros]
                    try:
                        # a sole manager is elected immediately
                        await election.renew_lease_and_campaign(barriers.barrier)
                        tasks += [
                            group.create_task(coro) for coro in (election.run(barriers.barrier), compactor.run(applier))
                        ]
                        self._components = _Components(client, election, proposer, barriers, compactor)
                        yield
                    finally:
                        self._components = None
                        for task in tasks:
                            task.cancel()
                        await election.resign()
            except BaseExceptionGroup as failures:
                # Unwrap the group, so that the caller sees the body's original exception.
                raise next(leaf_exceptions(failures)) from None

    async def propose(self, data: bytes, *, leading: bool = False) -> int:
        components = self._require_components()
        fence = components.election.fencing_token() if leading else 0
        if leading and not fence:
            raise not_leader_error()
        return await components.proposer.propose(data, fence)

    async def barrier(self) -> None:
        await self._require_components().barriers.barrier()

    async def check_available(self, timeout: float) -> None:
        client = self._require_components().client
        # The comparison never holds, so nothing is written. A full etcd rejects the txn anyway, although it still serves reads.
        never = compare_create_revision(self._keys.head, -1)
        try:
            async with asyncio.timeout(timeout):
                await client.txn([never], [put_op(self._keys.head, b"")])
                await self.barrier()
        except TimeoutError:
            raise client.unavailable_error() from None

    def set_snapshot_policy(self, every: int, older: int) -> None:
        """Take a snapshot every `every` entries. `older` is ignored, because etcd retains only the newest snapshot."""
        self._require_components().compactor.every = every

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
        """Return the leader's node ID, or "" if it is unknown."""
        return self._require_components().election.leader

    # -- membership, with the same interface as manager/store/raft/log.py

    @property
    def incarnation(self) -> str:
        """Return "", because a manager that uses etcd has no local log to lose."""
        return ""

    async def wait_until_joined(self) -> None:
        """Return immediately, because a manager is a member as soon as its log is running."""

    def members(self) -> list[ConsensusMember]:
        return self._require_components().election.members()

    async def add(self, id: str, address: str, incarnation: str = "") -> None:
        """Register the manager `id` at `address`. Raises Unavailable."""
        await self._require_components().election.add_member(id, address)

    async def remove(self, id: str) -> None:
        """Remove a manager. Raises Unavailable if this manager is not the leader, or if it removes itself and steps down."""
        await self._require_components().election.remove_member(id)

    def _require_components(self) -> _Components:
        if self._components is None:
            raise Unavailable("cannot commit changes: the log is closed")
        return self._components
