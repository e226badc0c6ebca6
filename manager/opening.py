"""Which log lies under the store, and what comes with it: the group of managers, and the routes by which they talk."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from aiohttp import web

from common.identity import Identity
from common.identity.start import ManagerStart
from common.identity.tls import Tls, peer_from_request
from common.settings import Settings
from manager.members import ConsensusGroup, StandaloneGroup
from manager.store.log import Log

if TYPE_CHECKING:
    from manager.raft.numbers import RaftStats
    from manager.raft.peers.peers import TransportStats


SetSnapshotPolicy = Callable[[int, int], None]


async def _skip_join() -> None:
    """For a manager that belongs to its group from the start."""


class LogBackend(NamedTuple):
    """`routes` are for the other managers; `enter` returns once this one belongs to the group. `numbers` and `counts` are for
    metrics. `pace` says after how many entries a snapshot is taken, and how many older ones stay; `forget` takes one now."""

    log: Log
    group: ConsensusGroup
    routes: Sequence[web.RouteDef] = ()
    enter: Callable[[], Awaitable[None]] = _skip_join
    numbers: Callable[[], RaftStats] | None = None
    counts: Callable[[], TransportStats] | None = None
    pace: SetSnapshotPolicy = lambda every, older: None
    forget: Callable[[], None] = lambda: None


def open_log(settings: Settings, start: ManagerStart, tls: Tls | None) -> LogBackend:
    """The log that the settings name. Raises InvalidArgument where they name none."""
    if settings.store == "memory":
        from manager.store.memory_log import MemoryLog

        return LogBackend(MemoryLog(), StandaloneGroup(start.identity.node_id))
    if settings.store == "raft":
        return _open_raft_log(Path(settings.root) / "raft", start, tls)
    from manager.etcd.opening import create_etcd_log

    log = create_etcd_log(settings, start.identity.node_id, start.identity.advertise)
    return LogBackend(log, log, pace=log.set_snapshot_policy, forget=log.force_compaction)


def log_keys(identity: Identity) -> Sequence[bytes]:
    """What this member's Raft log is sealed with; nothing while the node is a cluster of its own."""
    return [identity.keys.log] if identity.keys and identity.keys.log else []


def _open_raft_log(folder: Path, start: ManagerStart, tls: Tls | None) -> LogBackend:
    from manager.raft.log import RaftLog

    identity = start.identity
    keys = log_keys(identity)
    if tls is None:
        log = RaftLog(folder, identity.node_id, keys=keys)
        return LogBackend(log, log, numbers=log.stats, pace=log.set_snapshot_policy, forget=log.force_compaction)
    from manager.raft.joining import become_member, join_route
    from manager.raft.peers import Peers
    from manager.raft.seeding import activate_staged_log

    activate_staged_log(folder, keys)  # of a cluster that was restored here
    peers = Peers(identity.node_id, identity.advertise, context=lambda: tls.client, identify=_peer_node_id)
    log = RaftLog(
        folder,
        identity.node_id,
        address=identity.advertise,
        joins=True,  # only a cluster of its own may begin from nothing: here an empty disk is one that was lost
        force_new=start.force_new,
        keys=keys,
        transport=peers,
    )
    return LogBackend(
        log,
        log,
        [*peers.routes(), join_route(log, _peer_node_id)],
        lambda: become_member(log, identity.advertise, lambda: identity.managers, lambda: tls.client),
        log.stats,
        lambda: peers.stats,
        log.set_snapshot_policy,
        log.force_compaction,
    )


def _peer_node_id(request: web.Request) -> str | None:
    peer = peer_from_request(request)
    return peer.node_id if peer else None
