"""Keeps the consensus group in sync with the nodes' roles, and publishes each member's status. Runs on the leader.

This module owns `Node.manager_status`. A demoted node is removed from the group, and a dead manager is removed once a replacement
has joined. New managers request membership themselves (manager/store/raft/joining.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence

import structlog
from msgspec.structs import replace

from common.aio.timeouts import IDLE_POLL_INTERVAL, aligned_delay
from common.errors import Unsupported
from common.model import Node
from common.model.node import ManagerStatus
from manager.controllers.runner import Controller
from manager.dispatcher.sole_node import is_sole_node
from manager.store.base import PutObject, Store, StoreView
from manager.store.raft.membership import ConsensusGroup, ConsensusMember
from manager.store.retry import commit_with_retry, update_object

log = structlog.get_logger()
POLL_INTERVAL = 1.0  # seconds between checks of the group
DEFAULT_REPLACE_AFTER = 30.0  # default seconds before an unreachable manager is replaceable


class StandaloneConsensusGroup:
    """A single-member group, for a log that is not replicated."""

    votes = True

    def __init__(self, id: str) -> None:
        self._id = id

    def members(self) -> Sequence[ConsensusMember]:
        return [ConsensusMember(self._id, "", voter=True, leader=True, reachable=True)]

    async def remove(self, id: str) -> None:
        raise Unsupported("this manager keeps its state in memory and does not support membership changes")


class MemberLiveness:
    """Tracks when each member joined and when it became unreachable, in seconds, during one leadership term."""

    def __init__(self, replace_after: float = DEFAULT_REPLACE_AFTER) -> None:
        self._replace_after = replace_after
        self._unreachable_since: dict[str, float] = {}
        self._joined_at: dict[str, float] = {}
        self._started = False

    def observe(self, members: Iterable[ConsensusMember], now: float) -> None:
        for member in members:
            if member.voter:
                self._joined_at.setdefault(member.id, now if self._started else float("-inf"))
            if member.reachable:
                self._unreachable_since.pop(member.id, None)
            else:
                self._unreachable_since.setdefault(member.id, now)
        self._started = True

    def find_replaced_dead_voters(self, members: Sequence[ConsensusMember], now: float) -> Iterable[str]:
        """Yield the IDs of dead voters that have been replaced, meaning that a reachable voter joined after they died."""
        for member in members:
            since = self._unreachable_since.get(member.id, now)
            newer = [other for other in members if other.reachable and self._joined_at.get(other.id, since) > since]
            if member.voter and now - since > self._replace_after and newer:
                yield member.id


class ManagerMembershipController(Controller):
    """Reconciles group membership. A manager may be replaced once it has been unreachable for `replace_after` seconds."""

    name, retry_delays = "members", (POLL_INTERVAL, POLL_INTERVAL)

    def __init__(self, store: Store, group: ConsensusGroup, replace_after: float) -> None:
        self._store = store
        self._group = group
        self._liveness = MemberLiveness(replace_after)

    async def sync(self, key: str) -> float:
        members, clock = self._group.members(), asyncio.get_running_loop().time
        self._liveness.observe(members, clock())
        await commit_with_retry(self._store, lambda view: manager_status_updates(view, members), leading=True)
        for id in self._liveness.find_replaced_dead_voters(members, clock()):
            if _is_manager(self._store.view().get(Node, id)):
                log.warning("demoting dead manager that has been replaced", node=id)
                await update_object(self._store, Node, id, _demote, leading=True)
        for id in members_to_remove(self._store.view(), members):
            log.info("removing manager from consensus group", member=id)
            await self._group.remove(id)
        return aligned_delay(IDLE_POLL_INTERVAL) if is_sole_node(self._store) else POLL_INTERVAL


def _demote(node: Node) -> Node:
    return replace(node, spec=replace(node.spec, role="worker"))


def members_to_remove(view: StoreView, members: Iterable[ConsensusMember]) -> list[str]:
    """Return the IDs of members whose node was removed or demoted, with the leader last. Empty while the store has no nodes."""
    if not view.count(Node):
        return []
    stale = [member for member in members if not _is_manager(view.get(Node, member.id))]
    return [member.id for member in sorted(stale, key=lambda member: member.leader)]


def _is_manager(node: Node | None) -> bool:
    return node is not None and node.spec.role == "manager"


def manager_status_updates(view: StoreView, members: Iterable[ConsensusMember]) -> Iterable[PutObject]:
    by_id: Mapping[str, ConsensusMember] = {member.id: member for member in members}
    for node in view.all(Node):
        if node.manager_status is None and node.id not in by_id:
            continue  # fast path for workers
        status = _build_status(by_id.get(node.id), node.manager_status)
        if node.manager_status != status:
            yield PutObject(replace(node, manager_status=status))


def _build_status(member: ConsensusMember | None, previous: ManagerStatus | None) -> ManagerStatus | None:
    """Build a member's status. Keep the previous address if the group has none yet, as in a new cluster."""
    if member is None:
        return None
    if not member.reachable:
        reachability = "unreachable"
    elif member.voter:
        reachability = "reachable"
    else:
        reachability = "unknown"  # still catching up, so it does not count toward the quorum
    addr = member.address or (previous.addr if previous else "")
    return ManagerStatus(leader=member.leader, reachability=reachability, addr=addr)
