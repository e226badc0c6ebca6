"""Selects the store's log backend (memory, Raft or etcd), along with its consensus group and peer routes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from aiohttp import web

from common.identity import NodeIdentity
from common.identity.manager_start import ManagerStartParams
from common.identity.tls import NodeTlsContexts, peer_from_request
from common.settings import DaemonSettings
from manager.controllers.members import StandaloneConsensusGroup
from manager.store.log import ConsensusLog
from manager.store.raft.membership import ConsensusGroup

if TYPE_CHECKING:
    from manager.store.raft.peers.peers import RaftTransportStats
    from manager.store.raft.stats import RaftStats


SetSnapshotPolicy = Callable[[int, int], None]


async def _skip_join() -> None:
    """Do nothing, for backends that need no join step."""


class StoreLogBackend(NamedTuple):
    """Bundles a log with its backend-specific hooks.
    `routes` serve the other managers, and `join` registers this manager and its address with the group. `set_snapshot_policy` takes the
    snapshot interval in entries and the number of older snapshots to retain.
    """

    log: ConsensusLog
    group: ConsensusGroup
    routes: Sequence[web.RouteDef] = ()
    join: Callable[[], Coroutine[None, None, None]] = _skip_join
    raft_stats: Callable[[], RaftStats] | None = None
    transport_stats: Callable[[], RaftTransportStats] | None = None
    set_snapshot_policy: SetSnapshotPolicy = lambda every, older: None
    wait_until_member: Callable[[], Awaitable[None]] = _skip_join


def open_store_log(settings: DaemonSettings, start: ManagerStartParams, tls: NodeTlsContexts | None) -> StoreLogBackend:
    """Create the log that the settings select. Raises InvalidArgument if the store setting is invalid."""
    if settings.store == "memory":
        from manager.store.memory_log import InMemoryConsensusLog

        return StoreLogBackend(InMemoryConsensusLog(), StandaloneConsensusGroup(start.identity.node_id))
    if settings.store == "raft":
        return _open_raft_log(Path(settings.root) / "raft", start, tls)
    from manager.store.etcd.factory import create_etcd_log

    log = create_etcd_log(settings, start.identity.node_id, start.identity.advertise)
    return StoreLogBackend(log, log, set_snapshot_policy=log.set_snapshot_policy)


def raft_log_encryption_keys(identity: NodeIdentity) -> Sequence[bytes]:
    """Return the encryption keys of this member's Raft log. A standalone node has none."""
    return [identity.keys.log] if identity.keys and identity.keys.log else []


def _open_raft_log(directory: Path, start: ManagerStartParams, tls: NodeTlsContexts | None) -> StoreLogBackend:
    from manager.store.raft.log import RaftLog

    identity = start.identity
    keys = raft_log_encryption_keys(identity)
    if tls is None:
        log = RaftLog(directory, identity.node_id, keys=keys)
        return StoreLogBackend(
            log,
            log,
            raft_stats=log.stats,
            set_snapshot_policy=log.set_snapshot_policy,
        )
    from manager.store.raft.joining import join_raft_group, raft_join_route
    from manager.store.raft.peers import RaftPeerTransport

    peers = RaftPeerTransport(identity.node_id, identity.advertise, context=lambda: tls.client, identify=_peer_node_id)
    log = RaftLog(
        directory,
        identity.node_id,
        address=identity.advertise,
        joins=True,  # only standalone nodes bootstrap; a cluster member with an empty disk must rejoin
        force_new=start.force_new,
        keys=keys,
        transport=peers,
    )
    return StoreLogBackend(
        log,
        log,
        [*peers.routes(), raft_join_route(log, _peer_node_id, peers.learn_address)],
        lambda: join_raft_group(
            log, identity.advertise, lambda: [*peers.peer_addresses, *identity.managers], lambda: tls.client
        ),
        log.stats,
        lambda: peers.stats,
        log.set_snapshot_policy,
        log.wait_until_joined,
    )


def _peer_node_id(request: web.Request) -> str | None:
    peer = peer_from_request(request)
    return peer.node_id if peer else None
