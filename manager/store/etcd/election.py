"""Elects the leader through etcd. Each manager holds a key under a lease, and the oldest key wins.

The key's create_revision is the fencing token. A write guarded by this token succeeds only while the lease is alive, no matter how
long the manager was paused.

Membership is recorded in separate keys without a lease. A manager registers itself at startup, and stops campaigning if it is removed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress

import structlog

from common.aio.timeouts import wait_event
from common.errors import NoSpace, NotFound, Unavailable
from manager.store.etcd.client import EtcdClient, RevisionCompacted
from manager.store.etcd.keys import EtcdKeyLayout
from manager.store.etcd.standby import LEADER_PROBE_INTERVAL, IncumbentLeader, StandbyLeaderMonitor, probe_address
from manager.store.etcd.wire import KeyValue, Op, compare_create_revision, compare_exists, delete_op, prefix_end, put_op
from manager.store.log import not_leader_error, wait_for_condition
from manager.store.raft.membership import ConsensusMember

log = structlog.get_logger()
RETRY_DELAY = 0.2  # seconds before the watch is restarted


class EtcdLeaderElection:
    """Runs the election for the manager with node ID `member`. `ttl` is the lease duration in seconds."""

    def __init__(self, client: EtcdClient, keys: EtcdKeyLayout, member: str, address: str, ttl: int) -> None:
        self._client = client
        self._keys = keys
        self._member = member.encode()
        self._address = address.encode()
        self._ttl = ttl
        self._registered = False
        self._known_members: list[ConsensusMember] = []
        self._known_candidates: list[KeyValue] = []  # oldest first
        self._lease = 0
        self._lease_deadline = 0.0  # earliest possible expiry, in event loop time
        self._timer: asyncio.TimerHandle | None = None
        self._fencing_token = 0
        self._leader = b""
        self._changed = asyncio.Event()
        self._is_leading, self._is_following = asyncio.Event(), asyncio.Event()
        self._is_following.set()

    @property
    def leader(self) -> str:
        """Return the node ID of the last known leader, or "" if there is none."""
        return self._leader.decode()

    def fencing_token(self) -> int:
        """Return the fencing token for leader-only writes, or 0 if this manager is not the leader."""
        return (
            self._fencing_token
            if self._fencing_token and asyncio.get_running_loop().time() < self._lease_deadline
            else 0
        )

    def fencing_txn_conditions(self, fence: int) -> list[Op]:
        """Return the compares that restrict a write to the leadership term identified by `fence`."""
        return [compare_create_revision(self._key, fence)] if fence else []

    async def confirm_leadership(self) -> int:
        """See `ConsensusLog.confirm_leadership`. This queries etcd, because the standby can depose a leader at any time."""
        fence = self.fencing_token()
        if not fence or not (await self._client.txn(self.fencing_txn_conditions(fence), [])).succeeded:
            raise not_leader_error()
        return fence

    def members(self) -> list[ConsensusMember]:
        """Return the last known managers. A manager is reachable while its lease is alive."""
        return list(self._known_members)

    async def add_member(self, id: str, address: str) -> None:
        await self._client.txn([], [put_op(self._keys.members + id.encode(), address.encode())])

    async def remove_member(self, id: str) -> None:
        """Remove a manager. Raises Unavailable if this manager is not the leader, or if it removes itself and steps down."""
        fence = self.fencing_token()
        if not fence:
            raise Unavailable("this manager is not the leader: only the leader can add or remove managers")
        keys = [kv.key for kv in await self._read_candidates() if kv.value == id.encode()]
        deletes = [*map(delete_op, keys)]
        if id.encode() != self._member:
            deletes.append(delete_op(self._keys.members + id.encode()))
        response = await self._client.txn(self.fencing_txn_conditions(fence), deletes)
        if not response.succeeded or id.encode() == self._member:
            self._step_down()
            raise Unavailable("this manager is no longer the leader: the new leader will complete the removal")

    async def wait_for_leadership(self, wanted: bool) -> None:
        await wait_for_condition(
            self._is_leading if wanted else self._is_following, lambda: bool(self.fencing_token()) is wanted
        )

    async def run(self, catch_up: Callable[[], Awaitable[None]]) -> None:
        """Take part in the election until cancelled. `catch_up` is awaited before assuming leadership."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch_candidates())
            group.create_task(self._run_standby())
            while True:
                try:
                    await self.renew_lease_and_campaign(catch_up)
                except (Unavailable, NotFound, NoSpace) as error:
                    log.warning("failed to take part in leader election", error=error.message)
                await wait_event(self._ttl / 4, self._changed)

    async def renew_lease_and_campaign(self, catch_up: Callable[[], Awaitable[None]]) -> None:
        """Renew or acquire the lease, and assume leadership if this manager's key is the oldest. Raises Unavailable."""
        self._changed.clear()
        await self._renew_lease()
        candidates = self._known_candidates = await self._read_candidates()
        self._leader = candidates[0].value if candidates else b""
        self._known_members = await self._read_members(candidates)
        if self._key not in (kv.key for kv in candidates):  # the key was deleted
            self._step_down()
            await self._campaign()
        elif candidates[0].key == self._key and not self._fencing_token:
            await catch_up()  # a leader must have applied all earlier commits
            self._fencing_token = candidates[0].create_revision
            self._is_following.clear()
            self._is_leading.set()

    async def resign(self) -> None:
        """Revoke the lease, so that the others need not wait for it to expire."""
        self._step_down()
        if self._timer is not None:
            self._timer.cancel()
        if self._lease:
            with suppress(Unavailable, NotFound, TimeoutError):
                async with asyncio.timeout(1):
                    await self._client.revoke_lease(self._lease)

    def incumbent(self) -> IncumbentLeader | None:
        """Return the current leader if this manager is next in line, and None otherwise."""
        if len(self._known_candidates) < 2 or self._known_candidates[1].key != self._key:
            return None
        leader, addresses = (
            self._known_candidates[0],
            {member.id.encode(): member.address for member in self._known_members},
        )
        others = [addresses[kv.value] for kv in self._known_candidates[2:] if addresses.get(kv.value)]
        return IncumbentLeader(addresses.get(leader.value, ""), leader.key, leader.create_revision, others)

    async def depose(self, leader: IncumbentLeader) -> None:
        """End the given leadership term, but never a later one. Raises Unavailable."""
        await self._client.txn([compare_create_revision(leader.key, leader.fencing_token)], [delete_op(leader.key)])

    async def _run_standby(self) -> None:
        standby = StandbyLeaderMonitor(self, asyncio.get_running_loop().time, probe_address)
        while True:
            with suppress(Unavailable, NoSpace):
                await standby.depose_leader_if_down()
            await asyncio.sleep(LEADER_PROBE_INTERVAL)

    @property
    def _key(self) -> bytes:
        return self._keys.election + b"%016x" % self._lease

    async def _renew_lease(self) -> None:
        sent_at = asyncio.get_running_loop().time()
        lease = await self._client.keep_alive(self._lease) if self._lease else None
        if lease is None or not lease.ttl:
            self._step_down()
            lease = await self._client.grant_lease(self._ttl)
            self._lease = lease.id
            await self._campaign()
        self._lease_deadline = sent_at + lease.ttl
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_at(self._lease_deadline, self._step_down)

    async def _campaign(self) -> None:
        """Become a candidate, unless this manager was removed. Also delete its candidate keys from earlier leases."""
        member_key = self._keys.members + self._member
        stale = [kv.key for kv in await self._read_candidates() if kv.value == self._member and kv.key != self._key]
        ops = [*map(delete_op, stale), put_op(self._key, self._member, self._lease)]
        if self._registered:
            await self._client.txn([compare_exists(member_key), compare_create_revision(self._key, 0)], ops)
        else:
            await self._client.txn([compare_create_revision(self._key, 0)], [*ops, put_op(member_key, self._address)])
            self._registered = True

    async def _read_members(self, candidates: list[KeyValue]) -> list[ConsensusMember]:
        response = await self._client.range(self._keys.members, prefix_end(self._keys.members))
        alive = {kv.value for kv in candidates}
        ids = [(kv.key.removeprefix(self._keys.members), kv.value) for kv in response.kvs]
        return [
            ConsensusMember(id.decode(), address.decode(), voter=True, leader=id == self._leader, reachable=id in alive)
            for id, address in ids
        ]

    async def _read_candidates(self) -> list[KeyValue]:
        """Return the candidate keys, oldest first."""
        response = await self._client.range(self._keys.election, prefix_end(self._keys.election))
        return sorted(response.kvs, key=lambda kv: kv.create_revision)

    async def _watch_candidates(self) -> None:
        while True:
            with suppress(Unavailable, RevisionCompacted):
                async with aclosing(self._client.watch(self._keys.election)) as stream:
                    async for _ in stream:
                        self._changed.set()
            await asyncio.sleep(RETRY_DELAY)

    def _step_down(self) -> None:
        if self._fencing_token:
            log.info("lost leadership")
        self._fencing_token = 0
        self._is_leading.clear()
        self._is_following.set()
