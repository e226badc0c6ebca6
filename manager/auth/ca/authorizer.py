"""Authorizes requests on a manager's TLS port by the node's certificate and its current record in the store.

Every request is checked, so a removed node loses access immediately and its open connections are aborted. The local view may be stale,
so a manager syncs with the leader before it rejects a request. The rules for Raft traffic are more lenient, because a lagging manager
could not catch up otherwise.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from aiohttp import web

from common.api import http
from common.api.unauthenticated import check_body_size, read_body_with_timeout
from common.errors import Forbidden, Unauthorized
from common.identity.requests import JOIN_PATH, RENEW_EXPIRED_PATH, RENEW_PATH, ROOTS_PATH
from common.identity.tls import LOCKED_ROLE, PeerIdentity, peer_from_request
from common.model import Cluster, Node
from common.protocol import (
    access_audit,
    attachment_api,
    checkup,
    doctor,
    node_data,
    references,
    registry_api,
    task_start,
    volume_locations,
)
from manager.auth.ca import removal
from manager.store.base import ObjectChange, Store, StoreView

SESSION_PATH, RAFT_STREAM_PATH, RAFT_SNAPSHOT_PATH = "/shoal/v1/session", "/shoal/v1/raft", "/shoal/v1/raft/snapshot"
PUBLIC_PATHS = frozenset({ROOTS_PATH, JOIN_PATH, RENEW_EXPIRED_PATH})
# all other paths are for managers only
NODE_PATHS = (
    frozenset(
        {
            RENEW_PATH,
            SESSION_PATH,
            access_audit.PATH,
            attachment_api.ATTACHMENTS_PATH,
            attachment_api.NETWORK_LOOKUP_PATH,
            doctor.CLUSTER_DOCTOR_PATH,
            checkup.CLUSTER_CHECKUP_PATH,
            references.PATH,
            task_start.PATH,
            volume_locations.PATH,
            node_data.LEAVE_WARNINGS_PATH,
        }
    )
    | registry_api.NODE_PATHS
)
RAFT_PATHS = frozenset({RAFT_STREAM_PATH, RAFT_SNAPSHOT_PATH})
PEER_KEY: web.RequestKey[PeerIdentity] = web.RequestKey("peer", PeerIdentity)


class _OpenRequest(NamedTuple):
    request: web.Request
    peer: PeerIdentity
    path: str


class PeerAuthorizer:
    """Guards the TLS port with a middleware, and aborts the open requests of removed or demoted nodes."""

    def __init__(self, store: Store, cluster_id: str) -> None:
        self._store = store
        self._cluster_id = cluster_id
        self._open_requests: dict[int, _OpenRequest] = {}  # by id(request)

    @web.middleware
    async def authorize_request(self, request: web.Request, handler: http.Handler) -> web.StreamResponse:
        resource = request.match_info.route.resource
        path = resource.canonical if resource is not None else ""
        if path in PUBLIC_PATHS:
            check_body_size(request)
            await read_body_with_timeout(request)
            return await handler(request)
        peer = peer_from_request(request)
        if peer is None:
            raise Unauthorized("node certificate required: this port serves only cluster nodes")
        await self._authorize(peer, path)
        request[PEER_KEY] = peer
        with self._track_request(request, peer, path):
            return await handler(request)

    async def abort_revoked_requests(self) -> None:
        async for event in self._store.watch():
            if Node not in event.kinds:
                continue
            changed = {change.object.id for change in event.changes if _may_revoke_access(change)}
            for entry in list(self._open_requests.values()):
                if (
                    entry.peer.node_id in changed
                    and self._denial_reason(entry.peer, entry.path)
                    and entry.request.transport
                ):
                    entry.request.transport.abort()

    async def _authorize(self, peer: PeerIdentity, path: str) -> None:
        """Raise Forbidden if the peer may not use the path, or Unavailable if this manager cannot determine that."""
        if self._denial_reason(peer, path) is None:
            return
        await self._store.barrier()
        reason = self._denial_reason(peer, path)
        if reason is not None:
            raise Forbidden(reason, ("node", peer.node_id))

    def _denial_reason(self, peer: PeerIdentity, path: str) -> str | None:
        """Return the reason to deny the peer according to the local view, or None."""
        if peer.cluster_id != self._cluster_id:
            return f"node {peer.node_id} belongs to another cluster"
        view = self._store.view()
        node = view.get(Node, peer.node_id)
        if path in RAFT_PATHS and peer.role == "manager" and self._may_be_new_manager(peer, node):
            return None
        if node is None:
            return f"node {peer.node_id} has been removed from this cluster: run `swarm leave` on it, then join again"
        if path == RENEW_PATH and peer.role == LOCKED_ROLE:
            return f"node {peer.node_id} is locked: unlock it"
        if path not in NODE_PATHS and (peer.role != "manager" or removal.effective_role(node) != "manager"):
            return f"node {peer.node_id} is not a manager: this operation requires the manager role"
        return None

    def _may_be_new_manager(self, peer: PeerIdentity, node: Node | None) -> bool:
        """Return whether the peer may have become a manager since the local view was last updated.

        The certificate claims the manager role, and may be newer than the local view. Certificates are backdated, so one that was
        issued before a demotion never appears newer than the demotion.
        """
        if node is None:
            removed = [id for cluster in self._store.view().all(Cluster) for id in cluster.removed_nodes]
            return peer.node_id not in removed
        return removal.effective_role(node) == "manager" or peer.not_before > node.demoted_at.timestamp()

    @contextmanager
    def _track_request(self, request: web.Request, peer: PeerIdentity, path: str) -> Iterator[None]:
        self._open_requests[id(request)] = _OpenRequest(request, peer, path)
        try:
            yield
        finally:
            del self._open_requests[id(request)]


def is_manager_request(request: web.Request, view: StoreView) -> bool:
    """Return whether the caller is a manager or the local node on the UNIX socket."""
    peer = request.get(PEER_KEY)
    node = view.get(Node, peer.node_id) if peer is not None else None
    return peer is None or (peer.role == "manager" and node is not None and removal.effective_role(node) == "manager")


def check_node_identity(request: web.Request, node_id: str) -> None:
    """Raise Forbidden if a node acts for another node. The local node on the UNIX socket is exempt."""
    peer = request.get(PEER_KEY)
    if peer is not None and peer.node_id != node_id:
        raise Forbidden(
            f"node {peer.node_id} is not allowed to act on behalf of node {node_id}", ("node", peer.node_id)
        )


def _may_revoke_access(change: ObjectChange) -> bool:
    before, after = change.before, change.after
    if not isinstance(before, Node):
        return False
    return not isinstance(after, Node) or removal.effective_role(before) != removal.effective_role(after)
